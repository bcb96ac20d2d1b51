// `placement-center put`: writes one key.

import { createReadStream } from "node:fs";
import { Command, Option } from "commander";
import { MAX_VALUE_BYTES } from "../../store/kv/kv-limits.js";
import { messageOf } from "../../util/thrown.js";
import { addClientOptions, type ClientOptions, parseLeaseId } from "../arguments.js";
import { withClient } from "../client-session.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { parseRevision } from "../kv/key-selection.js";
import { type Output, toJsonLine } from "../output.js";
import { printableLine } from "../printable.js";

interface PutOptions extends ClientOptions {
  readonly file?: string;
  readonly ifAbsent?: boolean;
  readonly ifModRevision?: bigint;
  readonly lease?: bigint;
}

export function putCommand(output: Output, end: (status: ExitStatus) => void): Command {
  return addClientOptions(
    new Command("put")
      .summary("write a key")
      .description("Write a key. Returns when a majority of the cluster has it on disk.")
      .argument("<key>", "1 to 16,384 bytes of UTF-8")
      .argument("[value]", "text; `-` reads standard input; after `--` it may begin with a dash")
      .option("-f, --file <path>", "take the value from a file, byte for byte")
      .option("--if-absent", "only if the key does not exist")
      .addOption(
        new Option("--if-mod-revision <number>", "only if the key was last written at this revision")
          .argParser(parseRevision)
          .conflicts("ifAbsent"),
      )
      .option("--lease <id>", "delete the key when this lease expires or is revoked", parseLeaseId),
  ).action(async (key: string, text: string | undefined, options: PutOptions) => {
    const value = await readValue(text, options.file);
    const ifModRevision = options.ifAbsent === true ? 0n : options.ifModRevision;
    const { revision, refused, modRevision } = await withClient(options, (client) =>
      client.set(key, value, { ifModRevision, leaseId: options.lease }),
    );
    if (!refused) {
      output.line(options.json ? toJsonLine({ key, revision }) : `${key}: written at revision ${revision}`);
      return;
    }
    end(ExitStatus.refused);
    const found = modRevision === 0n ? "it does not exist" : `it was last written at revision ${modRevision}`;
    if (options.json) output.line(toJsonLine({ key, refused, revision, modRevision }));
    else output.note(`${printableLine(key)}: not written: ${found}`);
  });
}

async function readValue(text: string | undefined, file: string | undefined): Promise<Uint8Array> {
  if ((text === undefined) === (file === undefined)) {
    throw new CommandError(ExitStatus.usage, "give the value either as an argument or with --file");
  }
  if (text === "-") return readLimited(process.stdin, "standard input");
  if (text !== undefined) return new TextEncoder().encode(text);
  return readLimited(createReadStream(file ?? ""), "the file of --file");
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
    throw new CommandError(ExitStatus.usage, `${name} cannot be read: ${messageOf(error)}`);
  }
  if (bytes <= MAX_VALUE_BYTES) return Buffer.concat(chunks);
  const problem = `${name} exceeds the maximum value size of ${MAX_VALUE_BYTES.toLocaleString("en")} bytes: store a smaller value`;
  throw new CommandError(ExitStatus.failed, problem, "tooLarge");
}
