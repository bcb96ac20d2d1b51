// The command's standard streams: what is written to them, and what happens when they are slow, full or closed.

import fs from "node:fs";
import { Socket } from "node:net";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { OutputClosed, ProcessOutput, toJsonLine } from "../../src/cli/output.js";
import { soon } from "../store/memory-node.js";
import { recordStream } from "./streams.js";
import { replace, systemError } from "./surroundings.js";

/** A pipe or terminal that accepts writes while it has a reader. */
class Pipe extends Socket {
  readonly #received: Buffer[] = [];
  isRead = true;
  /** Completes the write that is waiting for the reader. */
  finishWrite: (error?: Error) => void = () => {};

  constructor(readonly isTTY = false) {
    super();
    replace(process, "stdout", this);
    recordStream("stderr");
  }

  get received(): Buffer {
    return Buffer.concat(this.#received);
  }

  override _write(chunk: Buffer | string, _: BufferEncoding, done: (error?: Error) => void): void {
    this.#received.push(Buffer.from(chunk));
    if (this.isRead) done();
    else this.finishWrite = done;
  }
}

describe("output to a pipe", () => {
  test.each([
    ["a program gets a value byte for byte", false, Buffer.of(0xff, 0, 10)],
    ["a terminal gets a value as escaped text", true, Buffer.from("\ufffd\\u0000\n\n")],
  ])("%s, and notes go to standard error", async (_, isTTY, value) => {
    const pipe = new Pipe(isTTY);
    const notes = recordStream("stderr");
    const output = new ProcessOutput();
    output.line("größe");
    output.note("by the way");
    output.bytes(Uint8Array.of(0xff, 0, 10));
    await output.drained();
    expect(pipe.received).toEqual(Buffer.concat([Buffer.from("größe\n"), value]));
    expect(notes).toEqual(["by the way\n"]);
  });

  test("characters that reorder text are escaped, except in raw values", async () => {
    const text = "a\u202eb\u2067";
    const pipe = new Pipe();
    const notes = recordStream("stderr");
    const output = new ProcessOutput();
    output.line(text);
    output.line(toJsonLine({ text }));
    output.bytes(Buffer.from(text));
    output.note(text);
    await output.drained();
    expect(String(pipe.received).split("\n")).toEqual([
      "a\\u202eb\\u2067",
      '{"text":"a\\u202eb\\u2067"}',
      text,
    ]);
    expect(notes).toEqual(["a\\u202eb\\u2067\n"]);
  });

  test("control characters are escaped in lines and notes, and JSON keeps its meaning", async () => {
    const text = "a\u001b[2J\u009b2J\r\n\u007f\tb";
    const pipe = new Pipe();
    const notes = recordStream("stderr");
    const output = new ProcessOutput();
    output.line(text);
    output.line(toJsonLine({ text }));
    output.note(text);
    await output.drained();
    const [line, json = ""] = String(pipe.received).split("\n");
    expect({ line, notes, parsed: JSON.parse(json) }).toEqual({
      line: "a\\u001b[2J\\u009b2J\\u000d\\u000a\\u007f\tb",
      notes: ["a\\u001b[2J\\u009b2J\\u000d\n\\u007f\tb\n"],
      parsed: { text },
    });
    expect(json).not.toMatch(/\p{Cc}/u);
  });

  test.each([
    ["a terminal shows only the first word of a line in its colour", true, 8, "\u001b[32mok\u001b[39m"],
    ["a terminal without colours gets plain text", true, 1, "ok"],
    ["a pipe gets plain text", false, 8, "ok"],
  ])("%s", (_, isTTY, depth, word) => {
    vi.stubEnv("FORCE_COLOR", isTTY ? undefined : "1");
    onTestFinished(() => void vi.unstubAllEnvs());
    const pipe = Object.assign(new Pipe(isTTY), { getColorDepth: () => depth });
    new ProcessOutput().line("ok  \u001b[31m", "green");
    expect(String(pipe.received)).toBe(`${word}  \\u001b[31m\n`);
  });

  test.each([
    ["resumes", undefined, "drained"],
    ["closes the pipe", systemError("EPIPE"), new OutputClosed()],
  ])("a command waits until a slow reader %s", async (_, error, expected) => {
    const pipe = new Pipe();
    const output = new ProcessOutput();
    pipe.isRead = false;
    output.bytes(new Uint8Array(pipe.writableHighWaterMark));
    const drained = output.drained().then(
      () => "drained",
      (thrown: unknown) => thrown,
    );
    expect(await soon(drained)).toBeUndefined();
    pipe.finishWrite(error);
    expect(await drained).toEqual(expected);
  });

  test("drained() waits for a late write error and reports the first one", async () => {
    const pipe = new Pipe();
    const output = new ProcessOutput();
    output.line("last");
    setImmediate(() => {
      for (const code of ["EIO", "EPIPE"]) pipe.emit("error", systemError(code));
    });
    await expect(output.drained()).rejects.toMatchObject({ exitStatus: ExitStatus.failed, reason: "EIO" });
  });

  test("results are still written after standard error is closed", async () => {
    const pipe = new Pipe();
    const output = new ProcessOutput();
    process.stderr.emit("error", systemError("EPIPE"));
    output.line("result");
    await output.drained();
    expect(String(pipe.received)).toBe("result\n");
  });
});

describe("output to a file", () => {
  /** Accepts three bytes per write until the space runs out. */
  function standardOutputFile(free: number) {
    const disk = { text: "", free };
    recordStream("stdout");
    recordStream("stderr");
    replace(fs, "writeSync", (descriptor: number, bytes: Buffer, from = 0) => {
      if (descriptor !== 1) throw systemError("EBADF");
      if (disk.text.length >= disk.free) throw systemError("ENOSPC");
      const part = String(bytes).slice(from, from + 3);
      disk.text += part;
      return part.length;
    });
    return disk;
  }

  test("completes partial writes", async () => {
    const disk = standardOutputFile(100);
    const output = new ProcessOutput();
    output.line("first line");
    output.bytes(Buffer.from("a value"));
    await output.drained();
    expect(disk.text).toBe("first line\na value");
  });

  test("a full disk fails the command, and nothing is written after the gap", async () => {
    const disk = standardOutputFile(6);
    const output = new ProcessOutput();
    output.line("first line");
    disk.free = 100;
    output.line("second line");
    await expect(output.drained()).rejects.toMatchObject({
      exitStatus: ExitStatus.failed,
      reason: "ENOSPC",
      message: expect.stringMatching(/^standard output cannot be written: ENOSPC/),
    });
    expect(disk.text).toBe("first ");
  });
});

test("main sets the command's exit status and unsets its own empty variables", async () => {
  const { argv, exitCode } = process;
  onTestFinished(() => {
    Object.assign(process, { argv, exitCode });
    vi.unstubAllEnvs();
  });
  const variables = { PLACEMENT_TLS_CA: "", NO_COLOR: "", PLACEMENT_TLS_KEY: "key", OF_ANOTHER_PROGRAM: "" };
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
  recordStream("stdout");
  const notes = recordStream("stderr");
  process.argv = ["node", "raft-node", "completion", "tcsh"];
  await import("../../src/cli/main.js");
  expect([process.exitCode, notes]).toEqual([ExitStatus.usage, [expect.stringMatching(/^error: .*'tcsh'/)]]);
  expect(Object.keys(variables).filter((name) => name in process.env)).toEqual([
    "PLACEMENT_TLS_KEY",
    "OF_ANOTHER_PROGRAM",
  ]);
});
