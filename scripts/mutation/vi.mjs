// Vitest's `vi` without its runner: mocks and fake timers.

import { install } from "@sinonjs/fake-timers";
import { fn, restoreAllMocks, spyOn } from "@vitest/spy";

let clock;

export const vi = {
  fn,
  spyOn,
  restoreAllMocks,

  useFakeTimers(options) {
    vi.useRealTimers();
    clock = install({ now: Date.now(), shouldClearNativeTimers: true, ...options });
    return vi;
  },
  useRealTimers() {
    clock?.uninstall();
    clock = undefined;
    return vi;
  },
  setSystemTime(time) {
    clock ??= install({ toFake: ["Date"] });
    clock.setSystemTime(time);
  },
  isFakeTimers: () => clock !== undefined,
  getTimerCount: () => clock.countTimers(),
  advanceTimersByTime: (ms) => clock.tick(ms),
  advanceTimersByTimeAsync: (ms) => clock.tickAsync(ms),
  async advanceTimersToNextTimerAsync() {
    await clock.nextAsync();
    // Also fires the other timers that are due at the same moment.
    clock.tick(0);
  },
};
