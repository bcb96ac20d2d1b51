// The values of `put` and `get` are bytes. They come from an argument, a file or standard input, and are printed unchanged.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { runProgram } from "../../../src/cli/program.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { MAX_VALUE_BYTES } from "../../../src/store/kv/kv-limits.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { replace } from "../surroundings.js";

const TO_NODE = ["-e", "h:1", "--deadline-ms", "600000"];
const BINARY = Buffer.of(0xff, 0, 0xc3, 0x0a);

let stored: Buffer | undefined;

beforeEach(() => {
  stored = undefined;
  const node = createRouterTransport(({ service }) =>
    service(KvService, {
      exists: () => ({ revision: 1n }),
      get: () => ({ found: true, value: stored ?? BINARY }),
      set: ({ value }) => {
        stored = Buffer.from(value);
        return { revision: 1n };
      },
    }),
  );
  callInMemory(() => node);
});
afterEach(() => {
  vi.restoreAllMocks();
});

const put = (...args: readonly string[]) => runInProcess("put", "k", ...TO_NODE, ...args);

function fileWith(value: Uint8Array): string {
  const file = join(temporaryFolder(), "value");
  writeFileSync(file, value);
  return file;
}

test.each(["", " größe 😀\n"])("the argument %j is written as UTF-8", async (text) => {
  await put(text);
  expect(stored).toEqual(Buffer.from(text));
});

test.each([BINARY, Buffer.alloc(0)])("a file is written byte for byte: %j", async (value) => {
  await put("-f", fileWith(value));
  expect(stored).toEqual(value);
});

test("reads standard input to the end, across chunks", async () => {
  replace(process, "stdin", Readable.from([BINARY.subarray(0, 3), BINARY.subarray(3)]));
  await put("-");
  expect(stored).toEqual(BINARY);
});

test("rejects oversized standard input instead of truncating it", async () => {
  replace(process, "stdin", Readable.from([Buffer.alloc(MAX_VALUE_BYTES), Buffer.alloc(1)]));
  expect(await put("-")).toMatchObject({
    status: ExitStatus.failed,
    notes: expect.stringContaining("standard input exceeds the maximum value size of 8,388,608 bytes"),
  });
  expect(stored).toBeUndefined();
});

test("writes nothing if given two values or an unreadable file", async () => {
  const file = fileWith(BINARY);
  for (const [args, message] of [
    [["v", "--file", file], "either as an argument or with --file"],
    [["", "--file", file], "either as an argument or with --file"],
    [["--file", `${file}.missing`], "the file of --file cannot be read: ENOENT"],
  ] as const) {
    expect(await put(...args)).toEqual({
      status: ExitStatus.usage,
      lines: [],
      notes: expect.stringContaining(message),
    });
  }
  expect(stored).toBeUndefined();
});

test.each([BINARY, Buffer.alloc(0)])("get prints exactly the value's bytes: %j", async (value) => {
  stored = value;
  const written: unknown[] = [];
  const print = (text: string) => void written.push(text);
  const bytes = (got: Uint8Array) => void written.push(Buffer.from(got));
  const status = await runProgram(["get", "k", ...TO_NODE], { line: print, note: print, bytes });
  expect({ status, written }).toEqual({ status: ExitStatus.ok, written: [value] });
});
