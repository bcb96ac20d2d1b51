// A shared session is reference-counted, and at most one is open at a time.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { transportLimits } from "../../../src/raft/transport/limits.js";
import { Http2Session } from "../../../src/rpc/sessions/http2-session.js";
import { SharedSession } from "../../../src/rpc/sessions/shared-session.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { propertyRuns } from "../../support/property.js";

/** Creates a session that never dials. */
const sessionWith = (clock: ManualClock) =>
  new Http2Session({ authority: "http://127.0.0.1:1", clock, random: () => 0, limits: transportLimits() });

const step = fc.constantFrom("acquire", "acquire", "release", "release", "wait", "wait long", "close");

test("a shared session closes one second after its last user releases it", async () => {
  const property = fc.property(fc.array(step, { maxLength: 25, size: "max" }), async (steps) => {
    const clock = new ManualClock();
    const opened: Http2Session[] = [];
    const shared = new SharedSession(clock, () => {
      const session = sessionWith(clock);
      opened.push(session);
      return session;
    });
    let users = 0;
    let isOpen = false;
    let unusedMs = 0;
    for (const does of steps) {
      if (does === "acquire") {
        const count = opened.length + (isOpen ? 0 : 1);
        expect(shared.acquire() === opened.at(-1)).toBe(true);
        expect(opened).toHaveLength(count);
        [users, isOpen] = [users + 1, true];
      } else if (does === "release") {
        if (users === 0) continue;
        shared.release();
        [users, unusedMs] = [users - 1, 0];
      } else if (does === "close") {
        await shared.close();
        isOpen = false;
      } else {
        const passesMs = does === "wait" ? 600 : 1_000;
        await clock.advance(passesMs);
        unusedMs += passesMs;
        isOpen &&= users > 0 || unusedMs < 1_000;
      }
      const open = opened.filter(({ state }) => state !== "closed");
      expect(open.length).toBe(isOpen ? 1 : 0);
      // An extra timer would keep an idle process alive.
      expect(clock.timerCount).toBe(isOpen && users === 0 ? 1 : 0);
    }
    while (users-- > 0) shared.release();
    await clock.advance(1_000);
    expect(opened.every(({ state }) => state === "closed")).toBe(true);
    expect(clock.timerCount).toBe(0);
  });
  await fc.assert(property, propertyRuns(60));
});

test("acquiring during close returns a new session that stays open", async () => {
  const clock = new ManualClock();
  const shared = new SharedSession(clock, () => sessionWith(clock));
  const first = shared.acquire();
  const closing = shared.close();
  const second = shared.acquire();
  await closing;
  expect([first.state, second.state]).toEqual(["closed", "idle"]);
  expect(shared.acquire()).toBe(second);
});
