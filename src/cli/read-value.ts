// Reads the value that a command writes: from its argument, from standard input or from a file.

import { createReadStream } from "node:fs";
import { MAX_VALUE_BYTES } from "../store/kv/kv-limits.js";
import { messageOf } from "../util/thrown.js";
import { CommandError, ExitStatus, usage } from "./exit-status.js";

/** @param option the option that has named the file */
export async function readValue(
  text: string | undefined,
  file: string | undefined,
  option = "--file",
): Promise<Uint8Array> {
  if ((text === undefined) === (file === undefined)) {
    throw usage("give the value either as an argument or with --file");
  }
  if (text === "-") return readLimited(process.stdin, "standard input");
  if (text !== undefined) return new TextEncoder().encode(text);
  return readLimited(createReadStream(file ?? ""), `the file of ${option}`);
}

/** Stops at the largest value size that a node can accept, because the source may be endless. */
async function readLimited(source: AsyncIterable<Buffer>, name: string): Promise<Uint8Array> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  try {
    for await (const chunk of source) {
      chunks.push(chunk);
      bytes += chunk.length;
      if (bytes > MAX_VALUE_BYTES) break;
    }
  } catch (error) {
    throw usage(`${name} cannot be read: ${messageOf(error)}`);
  }
  if (bytes <= MAX_VALUE_BYTES) return Buffer.concat(chunks);
  const problem = `${name} exceeds the maximum value size of ${MAX_VALUE_BYTES.toLocaleString("en")} bytes: store a smaller value`;
  throw new CommandError(ExitStatus.failed, problem, "tooLarge");
}
