// Tests when connections with large requests have to wait, and that none of them waits for good.

import { beforeEach, expect, test, vi } from "vitest";
import { UploadGate } from "../../../src/rpc/memory/upload-gate.js";

const BYTES = 100_000;

beforeEach(() => {
  vi.useFakeTimers();
  return () => void vi.useRealTimers();
});

/** Twelve connections begin an upload. The first two fit without a turn. */
function crowd() {
  const gate = new UploadGate(2.5 * BYTES);
  const uploaders = Array.from({ length: 12 }, () => {
    const uploader = { uploadBytes: BYTES, isPaused: false };
    gate.uploadBytes += BYTES;
    uploader.isPaused = gate.delays(uploader, () => {
      uploader.isPaused = false;
    });
    return uploader;
  });
  const completeFirstSix = (): void => {
    for (const uploader of uploaders.slice(0, 6)) {
      uploader.uploadBytes = 0;
      gate.handle(BYTES);
    }
  };
  return { gate, completeFirstSix, paused: () => uploaders.filter(({ isPaused }) => isPaused).length };
}

test("further uploads begin when the handlers of earlier ones have returned", () => {
  const { gate, completeFirstSix, paused } = crowd();
  completeFirstSix();
  vi.advanceTimersByTime(1_000);
  expect(paused()).toBe(6);
  expect(
    gate.delays({ uploadBytes: 1_000 }, () => {}),
    "a small request",
  ).toBe(false);
  gate.handle(-6 * BYTES);
  vi.advanceTimersByTime(10);
  expect(paused()).toBe(2);
});

test("slow uploads lose their turns", () => {
  const { paused } = crowd();
  vi.advanceTimersByTime(1_000);
  expect(paused()).toBe(2);
});

test("no connection waits for handlers that hang", () => {
  const { completeFirstSix, paused } = crowd();
  completeFirstSix();
  vi.advanceTimersByTime(2_000);
  expect(paused()).toBe(0);
});

test("every waiting request of a connection is resumed", () => {
  const { gate } = crowd();
  const uploader = { uploadBytes: BYTES };
  const resumed: number[] = [];
  for (const request of [1, 2]) expect(gate.delays(uploader, () => resumed.push(request))).toBe(true);
  vi.advanceTimersByTime(5_000);
  expect(resumed).toEqual([1, 2]);
});
