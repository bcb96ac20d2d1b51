// A long command shows throttled progress on a terminal, and clears it before anything else is written.

import { expect, test } from "vitest";
import { progressOn } from "../../src/cli/progress.js";

const ERASE = "\r\u001b[K";

function progress(isTTY: boolean) {
  const written: string[] = [];
  const time = { nowMs: 0 };
  const shown = progressOn({ isTTY, write: (text) => void written.push(text) }, () => time.nowMs);
  return { written, time, ...shown };
}

test("redraws one line at most every 100 ms, and resumes after clearing", () => {
  const { written, time, show, clear } = progress(true);
  clear();
  for (const [nowMs, text] of [
    [0, "1"],
    [99, "2"],
    [100, "3"],
  ] as const) {
    time.nowMs = nowMs;
    show(text);
  }
  clear();
  clear();
  time.nowMs = 200;
  show("4");
  clear();
  expect(written).toEqual([`${ERASE}1`, `${ERASE}3`, ERASE, `${ERASE}4`, ERASE]);
});

test("writes no progress to a file", () => {
  const { written, show, clear } = progress(false);
  show("1");
  clear();
  expect(written).toEqual([]);
});
