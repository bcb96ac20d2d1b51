// A node's log output when writes block or fail. Lines are buffered, or dropped and counted, and are never interleaved.

import fs from "node:fs";
import { setImmediate as nextTurn } from "node:timers/promises";
import { promisify } from "node:util";
import { expect, test, vi } from "vitest";
import { LogOutput, logToStandardOutput } from "../../../src/cli/log/log-output.js";
import { emitterOf, replace, simulateTime, systemError } from "../surroundings.js";

test("drops lines while the disk is full and reports the count afterwards", async () => {
  let free = 12;
  let text = "";
  const output = new LogOutput(
    async (bytes) => {
      if (free === 0) throw Object.assign(new Error("no space left on device"), { code: "ENOSPC" });
      const part = bytes.subarray(0, free);
      free -= part.length;
      text += part.toString();
      return part.length;
    },
    (dropped) => output.write(`${dropped} dropped\n`),
  );
  const write = async (line: string) => {
    output.write(line);
    await nextTurn();
  };
  await write("first line\n");
  await write("second line\n");
  await write("third line\n");
  free = 1_000;
  await write("fourth line\n");
  expect(text).toBe("first line\nsecond line\nfourth line\n1 dropped\n");
  // The count starts from zero again.
  free = 0;
  text = "";
  await write("fifth line\n");
  await write("sixth line\n");
  free = 1_000;
  await write("seventh line\n");
  expect(text).toBe("seventh line\n2 dropped\n");
});

test("buffers up to 1 MiB for a slow reader", async () => {
  simulateTime();
  const line = `${"x".repeat(99)}\n`;
  let text = "";
  let isBusy = true;
  const printed: number[] = [];
  const output = new LogOutput(
    async (bytes) => {
      if (isBusy) throw Object.assign(new Error("try again"), { code: "EAGAIN" });
      text += bytes.toString();
      return bytes.length;
    },
    (dropped) => void printed.push(dropped),
  );
  output.write("first\n");
  for (let count = 0; count < 20_000; count += 1) output.write(line);
  isBusy = false;
  await vi.advanceTimersByTimeAsync(100);
  expect(printed).toHaveLength(1);
  const [first, ...others] = text.trimEnd().split("\n");
  expect(first).toBe("first");
  expect(others.length * line.length).toBeGreaterThan(1024 * 1024);
  expect(others.length * line.length).toBeLessThanOrEqual(1024 * 1024 + line.length);
  expect(others.length + (printed[0] ?? 0)).toBe(20_000);
});

test("each line is written whole and once, or counted, wherever the space runs out", async () => {
  const lines = ["één\n", "two\n", "three\n", "four\n", "five\n"];
  for (let first = 0; first <= Buffer.byteLength(lines.join("")); first += 1) {
    for (const second of [0, 1, 7]) {
      let free = first;
      const written: number[] = [];
      const printed: number[] = [];
      const output = new LogOutput(
        async (bytes) => {
          if (free === 0) throw systemError("ENOSPC");
          const part = bytes.subarray(0, Math.min(free, 3));
          free -= part.length;
          written.push(...part);
          return part.length;
        },
        (dropped) => void printed.push(dropped),
      );
      // All lines after the first are buffered and written together.
      for (const line of lines.slice(0, -1)) output.write(line);
      await nextTurn();
      free += second;
      output.write("five\n");
      await nextTurn();
      free = 1_000;
      output.write("last\n");
      await nextTurn();
      const found = Buffer.from(written)
        .toString()
        .split(/(?<=\n)/);
      const where = `with ${first} free bytes, and then ${second} more`;
      expect(found, where).toEqual([...lines.filter((line) => found.includes(line)), "last\n"]);
      expect(
        printed.reduce((sum, dropped) => sum + dropped, found.length),
        where,
      ).toBe(lines.length + 1);
      expect(printed, where).not.toContain(0);
    }
  }
});

test("retries a full pipe every 100 ms, one write at a time", async () => {
  simulateTime();
  const write = vi.fn(() => Promise.reject(systemError(performance.now() < 1_000 ? "EAGAIN" : "EPIPE")));
  const output = new LogOutput(write, () => {});
  for (const line of ["one\n", "two\n"]) output.write(line);
  await vi.advanceTimersByTimeAsync(999);
  expect(write).toHaveBeenCalledTimes(10);
});

test("writes to standard output and tries to flush buffered lines at exit", async () => {
  const written: string[] = [];
  const writeTwoBytes = async (file: number, bytes: Buffer) => {
    written.push(`${file}: ${bytes.subarray(0, 2)}`);
    return { bytesWritten: 2 };
  };
  replace(
    fs,
    "write",
    Object.assign(() => {}, { [promisify.custom]: writeTwoBytes }),
  );
  replace(fs, "writeSync", (file: number, text: string) => {
    written.push(`${file}, at once: ${text}`);
    throw systemError("EPIPE");
  });
  const exit = emitterOf("exit");
  const output = logToStandardOutput(() => {});
  output.write("one\n");
  await nextTurn();
  for (const line of ["2\n", "stopped\n"]) output.write(line);
  exit(0);
  expect(written).toEqual(["1: on", "1: e\n", "1: 2\n", "1, at once: stopped\n"]);
});
