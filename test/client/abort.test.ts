import { getEventListeners } from "node:events";
import { expect, onTestFinished, test, vi } from "vitest";
import { abortedWith } from "../../src/util/aborted-with.js";

test.each(["before", "after"])("a signal aborted %s linking propagates its reason", (when) => {
  const [quiet, firing] = [new AbortController(), new AbortController()];
  if (when === "before") firing.abort("why");
  const { signal } = abortedWith(quiet.signal, undefined, firing.signal);
  firing.abort("why");
  expect(signal.reason).toBe("why");
  expect(getEventListeners(quiet.signal, "abort")).toEqual([]);
});

test("one signal can be shared by many calls without a leak warning", () => {
  const warned = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => warned.mockRestore());
  const { signal } = new AbortController();
  for (let calls = 0; calls < 100; calls += 1) abortedWith(signal);
  expect(warned).not.toHaveBeenCalled();
});
