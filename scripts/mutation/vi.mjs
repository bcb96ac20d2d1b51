// Vitest's `vi` without its runner: mocks, fake timers and variables of the environment.

import { install } from "@sinonjs/fake-timers";
import { fn, restoreAllMocks, spyOn } from "@vitest/spy";

let clock;
/** What the variables were before a test set them. */
const stubbed = new Map();

export const vi = {
  fn,
  spyOn,
  restoreAllMocks,
  mocked: (mock) => mock,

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
  getTimerCount: () => clock.countTimers(),
  advanceTimersByTime: (ms) => clock.tick(ms),
  advanceTimersByTimeAsync: (ms) => clock.tickAsync(ms),
  async advanceTimersToNextTimerAsync() {
    await clock.nextAsync();
    // Also the others that are due at that moment.
    clock.tick(0);
  },

  stubEnv(name, value) {
    if (!stubbed.has(name)) stubbed.set(name, process.env[name]);
    setVariable(name, value);
  },
  unstubAllEnvs() {
    for (const [name, value] of stubbed) setVariable(name, value);
    stubbed.clear();
  },
};

function setVariable(name, value) {
  if (value === undefined) delete process.env[name];
  else process.env[name] = value;
}
