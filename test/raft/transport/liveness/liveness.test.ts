// Tests when a peer process counts as lost, and when watchers are notified.

import * as fc from "fast-check";
import { describe, expect, it } from "vitest";
import type { NodeId } from "../../../../src/raft/core/types.js";
import {
  LivenessNotifier,
  ProcessLiveness,
} from "../../../../src/raft/transport/liveness/process-liveness.js";
import type { FailureClass } from "../../../../src/rpc/transport-errors.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import type { Cancel } from "../../../../src/util/clock.js";
import { propertyRuns } from "../../../support/property.js";

/** Sets up one peer with a one-second election timeout. The test controls whether it responds and sends requests. */
function setUp() {
  const clock = new ManualClock();
  const notifications: string[] = [];
  const peer = { responds: true, sends: true, asked: 0 };
  let members: readonly NodeId[] = [2n];
  const liveness = new ProcessLiveness({
    clock,
    electionTimeoutMs: 1_000,
    peers: () => members,
    sendHeartbeat: (to) => {
      peer.asked += 1;
      if (peer.responds) clock.after(1, () => liveness.responded(to));
      else clock.after(800, () => liveness.failed(to, "deadline"));
    },
  });
  clock.every(250, () => {
    if (peer.sends) liveness.received(2n);
  });
  const watch = () =>
    liveness.watch((id, isAlive) => notifications.push(`${id} ${isAlive ? "alive" : "lost"}`));
  const setMembers = (ids: readonly NodeId[]): void => {
    members = ids;
  };
  return { clock, notifications, peer, liveness, watch, setMembers };
}

describe("a peer process", () => {
  it("is probed at one rate from the first watcher's arrival to the last one's exit", async () => {
    const { clock, peer, liveness, watch } = setUp();
    const cancels = [watch(), watch()];
    await clock.settle();
    expect(peer.asked).toBe(1);
    for (const cancel of cancels) {
      const { asked } = peer;
      await clock.advance(1_000);
      expect([peer.asked - asked, liveness.isWatched, liveness.isAlive(2n)]).toEqual([4, true, true]);
      cancel();
    }
    const seen = { isWatched: liveness.isWatched, isAlive: liveness.isAlive(2n) };
    expect(seen).toEqual({ isWatched: false, isAlive: false });
  });

  it("is not probed early by its own requests, or by a disconnect when already lost", async () => {
    const { clock, peer, liveness, watch } = setUp();
    watch();
    await clock.advance(1_010);
    const { asked } = peer;
    liveness.received(2n);
    liveness.failed(2n, "refused");
    liveness.disconnected(2n);
    expect(peer.asked).toBe(asked);
  });

  it("is probed again when the probe's connection closes", async () => {
    const { clock, peer, liveness, watch } = setUp();
    watch();
    await clock.advance(1_000);
    const { asked } = peer;
    liveness.disconnected(2n);
    expect(peer.asked).toBe(asked + 1);
  });

  it("is probed at most once per tick for repeated disconnects", async () => {
    const { clock, notifications, peer, liveness, watch } = setUp();
    watch();
    await clock.advance(1_010);
    for (const _ of [1, 2]) {
      const { asked } = peer;
      for (let times = 0; times < 10; times += 1) {
        liveness.disconnected(2n);
        await clock.advance(2);
      }
      expect(peer.asked - asked).toBe(1);
      await clock.advance(250);
    }
    expect(notifications).toEqual(["2 alive"]);
  });

  it("is probed as soon as it sends a request after being lost", async () => {
    const { clock, notifications, peer, liveness, watch } = setUp();
    watch();
    await clock.advance(1_000);
    Object.assign(peer, { responds: false, sends: false });
    await clock.advance(2_100);
    liveness.failed(2n, "deadline");
    const { asked } = peer;
    peer.responds = true;
    liveness.received(2n);
    expect(peer.asked).toBe(asked + 1);
    await clock.advance(10);
    expect(notifications).toEqual(["2 alive", "2 lost", "2 alive"]);
  });

  it("is not lost because the local process stalled", async () => {
    const { clock, notifications, watch } = setUp();
    watch();
    await clock.advance(1_000);
    for (const times of [1, 2, 3]) {
      await clock.stall(times * 10_000);
      await clock.advance(250);
    }
    expect(notifications).toEqual(["2 alive"]);
  });

  it("is not lost if its request is read right after the deciding tick", async () => {
    const { clock, notifications, peer, liveness, watch } = setUp();
    watch();
    await clock.advance(1_010);
    peer.sends = false;
    liveness.received(2n);
    await clock.advance(1_000);
    // This is due together with the fifth tick, which runs first.
    clock.after(250, () => liveness.received(2n));
    await clock.stall(250);
    await clock.advance(10);
    expect(notifications).toEqual(["2 alive"]);
  });

  it.each([
    ["counts as alive ever more rarely if it returns and only responds", "refused", [2n, 3n], 4],
    ["stays lost if it only stops sending", undefined, [2n, 3n], 0],
    ["stays lost if another node responds at its address", "rejected", [2n, 3n], 0],
    ["stays lost if no other peer reaches this process either", "refused", [2n], 0],
  ] as const)("%s", async (_, failure, members, returns) => {
    const { clock, notifications, peer, liveness, watch, setMembers } = setUp();
    setMembers(members);
    clock.every(250, () => {
      liveness.responded(3n);
      liveness.received(3n);
    });
    watch();
    await clock.advance(1_010);
    Object.assign(peer, { sends: false, responds: failure === undefined });
    if (failure !== undefined) liveness.failed(2n, "refused");
    await clock.advance(2_000);
    if (failure === "rejected") clock.every(250, () => liveness.failed(2n, failure));
    else peer.responds = true;
    await clock.advance(60_000);
    expect(notifications.filter((each) => each !== "3 alive")).toEqual(
      Array.from({ length: 1 + returns }, () => ["2 alive", "2 lost"]).flat(),
    );
  });

  it.each([
    ["counts as alive at times if it only responds to its leader, which has no other peer", true, 4],
    ["stays lost if it only responds, and its leader has stopped watching", false, 0],
  ])("%s", async (_, isWatching, returns) => {
    const { clock, notifications, peer, liveness, watch } = setUp();
    peer.sends = false;
    watch();
    const cancel = liveness.watch(
      () => {},
      (id) => id === 2n,
    );
    if (!isWatching) cancel();
    await clock.advance(60_000);
    expect(notifications.filter((each) => each === "2 alive")).toHaveLength(returns);
  });

  it("is reported as lost and then alive after a restart", async () => {
    const { clock, notifications, liveness, watch } = setUp();
    watch();
    await clock.advance(1_000);
    liveness.restarted(2n);
    expect(liveness.isAlive(2n)).toBe(true);
    await clock.advance(100);
    expect(notifications).toEqual(["2 alive", "2 lost", "2 alive"]);
  });
});

describe("notifications to a thousand groups", () => {
  function thousand() {
    const clock = new ManualClock();
    const watchers = new LivenessNotifier(clock);
    const notifications = Array.from({ length: 1_000 }, () => ({ alive: 0, lost: 0 }));
    for (const one of notifications) {
      watchers.add((_, isAlive) => {
        if (isAlive) one.alive += 1;
        else one.lost += 1;
      });
    }
    const sum = (state: "alive" | "lost") => notifications.reduce((all, each) => all + each[state], 0);
    return { clock, watchers, sum };
  }

  it("forgetting one process does not affect notifications about another", async () => {
    const { clock, watchers, sum } = thousand();
    for (const id of [2n, 3n]) watchers.update(id, true);
    watchers.forget(2n);
    await clock.advance(500);
    expect([sum("alive"), watchers.isAlive(2n), watchers.isAlive(3n)]).toEqual([1_000, false, true]);
  });

  /** Throws on endless timers, since a notification loop without a pause would block everything else. */
  class ShortClock extends ManualClock {
    #timers = 0;
    override after(delayMs: number, run: () => void): Cancel {
      this.#timers += 1;
      if (this.#timers > 5_000) throw new Error("the timers never stop");
      return super.after(delayMs, run);
    }
  }

  it("watchers reach the true state and miss no loss, whenever they join or leave", async () => {
    const step = fc.record({
      watches: fc.nat(70),
      leaves: fc.array(fc.nat(), { maxLength: 5 }),
      becomes: fc.option(fc.boolean(), { nil: undefined }),
      passesMs: fc.constantFrom(0, 1, 20, 500),
    });
    const property = fc.property(fc.array(step, { maxLength: 20, size: "max" }), async (steps) => {
      const clock = new ShortClock();
      const watchers = new LivenessNotifier(clock);
      const all: { believes: boolean; hasMissedLoss: boolean; hasLeft: boolean; cancel: Cancel }[] = [];
      for (const { watches, leaves, becomes, passesMs } of steps) {
        for (let nth = 0; nth < watches; nth += 1) {
          const one = {
            believes: watchers.isAlive(2n),
            hasMissedLoss: false,
            hasLeft: false,
            cancel: () => {},
          };
          all.push(one);
          one.cancel = watchers.add((_, isAlive) => {
            if (one.hasLeft) throw new Error("a removed watcher was notified");
            if (isAlive === one.believes) throw new Error("a watcher was notified of an unchanged state");
            one.believes = isAlive;
            one.hasMissedLoss &&= isAlive;
          });
        }
        for (const nth of leaves) {
          const [one] = all.splice(nth % Math.max(1, all.length), 1);
          if (one === undefined) continue;
          one.cancel();
          one.hasLeft = true;
        }
        expect(watchers.size).toBe(all.length);
        if (becomes === false && watchers.isAlive(2n))
          for (const one of all) one.hasMissedLoss = one.believes;
        if (becomes !== undefined) watchers.update(2n, becomes);
        await clock.advance(passesMs);
      }
      await clock.advance(120_000);
      expect(new Set(all.map(({ believes }) => believes))).toEqual(
        new Set(all.length === 0 ? [] : [watchers.isAlive(2n)]),
      );
      expect(all.some(({ hasMissedLoss }) => hasMissedLoss)).toBe(false);
      expect(clock.timerCount).toBe(0);
    });
    await fc.assert(property, propertyRuns(12));
  });

  it("late watchers are notified of losses, and removed watchers are not", async () => {
    const clock = new ManualClock();
    const watchers = new LivenessNotifier(clock);
    const notifications: string[] = [];
    for (const id of [2n, 3n]) watchers.update(id, true);
    const cancels = Array.from({ length: 100 }, () =>
      watchers.add((id) => notifications.push(`gone: ${id}`)),
    );
    watchers.add((id, isAlive) => notifications.push(`${id} ${isAlive ? "alive" : "lost"}`));
    for (const cancel of cancels) cancel();
    for (const id of [2n, 3n]) watchers.update(id, false);
    await clock.stall(0);
    expect(notifications).toEqual(["2 lost", "3 lost"]);
  });

  it("a watcher may unsubscribe during a notification", async () => {
    const clock = new ManualClock();
    const watchers = new LivenessNotifier(clock);
    const notifications: number[] = [];
    const cancels = [0, 1, 2].map((nth) =>
      watchers.add(() => {
        notifications.push(nth);
        for (const cancel of cancels) cancel();
      }),
    );
    watchers.update(2n, true);
    await clock.advance(100);
    expect(notifications).toEqual([0]);
  });
});

describe("random events with two peers", () => {
  const outcomes: Readonly<Record<FailureClass, "responded" | "refused" | undefined>> = {
    busy: "responded",
    tooLarge: "responded",
    rejected: "responded",
    refused: "refused",
    closing: undefined,
    killed: undefined,
    reset: undefined,
    frozen: undefined,
    deadline: undefined,
    stopped: undefined,
  };
  const failures = Object.keys(outcomes).filter((name): name is FailureClass => name in outcomes);
  const id = fc.constantFrom(2n, 3n);
  const often = <T>(weight: number, arbitrary: fc.Arbitrary<T>) => ({ weight, arbitrary });
  const step = fc.oneof(
    often(5, fc.record({ does: fc.constant("tick" as const) })),
    often(4, fc.record({ does: fc.constant("received" as const), id })),
    often(4, fc.record({ does: fc.constant("responded" as const), id })),
    often(3, fc.record({ does: fc.constant("failed" as const), id, failure: fc.constantFrom(...failures) })),
    often(
      2,
      fc.record({
        does: fc.constantFrom("disconnected" as const, "restarted" as const),
        id,
      }),
    ),
    often(1, fc.record({ does: fc.constant("members" as const), ids: fc.subarray([2n, 3n]) })),
    often(1, fc.record({ does: fc.constant("watch" as const) })),
  );
  type Observation = "tick" | "received" | "responded" | "refused" | "rejected" | "introduced";

  /** Returns whether both directions worked within the last four ticks, with no refused connection since the last response. */
  function expectedAlive(history: readonly Observation[] = []): boolean {
    const isRecent = (sign: Observation): boolean => {
      const at = history.lastIndexOf(sign);
      return at >= 0 && history.slice(at).filter((each) => each === "tick").length <= 4;
    };
    const isRefused = history.lastIndexOf("refused") > history.lastIndexOf("responded");
    return (isRecent("received") || isRecent("introduced")) && isRecent("responded") && !isRefused;
  }

  /** Returns for how many ticks a peer has only responded since it was last silent, or 0 if it has sent a request since. */
  function ticksUnacquainted(history: readonly Observation[]): number {
    const since = history.slice(
      history.findLastIndex(
        (sign, at) => sign === "tick" && !expectedAlive([...history.slice(0, at + 1), "received"]),
      ),
    );
    if (since.includes("received")) return 0;
    return since.slice(since.lastIndexOf("rejected") + 1).filter((sign) => sign === "tick").length;
  }

  it("peers are alive while both directions work, and are probed on every tick", async () => {
    const property = fc.property(fc.array(step, { maxLength: 60, size: "max" }), async (steps) => {
      const clock = new ManualClock();
      const histories = new Map<NodeId, Observation[]>();
      const inFlight = new Set<NodeId>();
      let members: readonly NodeId[] = [2n, 3n];
      const liveness = new ProcessLiveness({
        clock,
        electionTimeoutMs: 1_000,
        peers: () => members,
        sendHeartbeat: (to) => {
          expect(inFlight.has(to), "a probe is already in flight").toBe(false);
          inFlight.add(to);
        },
      });
      let stopWatching: Cancel | undefined;
      const ticked = (): void => {
        for (const known of histories.keys()) if (!members.includes(known)) histories.delete(known);
        for (const known of [...inFlight]) if (!members.includes(known)) inFlight.delete(known);
        const isReachable = [...histories.values()].some(expectedAlive);
        for (const member of members) {
          const history: Observation[] = [...(histories.get(member) ?? []), "tick"];
          if (isReachable && [16, 32].includes(ticksUnacquainted(history))) history.push("introduced");
          histories.set(member, history);
          expect(inFlight.has(member), "the member is probed").toBe(true);
        }
      };
      for (const action of steps) {
        if (action.does === "tick") {
          await clock.advance(250);
          if (stopWatching !== undefined) ticked();
        } else if (action.does === "members") members = action.ids;
        else if (action.does === "watch") {
          if (stopWatching === undefined) {
            stopWatching = liveness.watch(() => undefined);
            await clock.settle();
            ticked();
          } else {
            stopWatching();
            stopWatching = undefined;
            for (const all of [histories, inFlight]) all.clear();
            expect(clock.timerCount).toBe(0);
          }
        } else {
          const { id } = action;
          const history = histories.get(id);
          const sign = action.does === "failed" ? outcomes[action.failure] : action.does;
          if (sign === "responded" || action.does === "failed") inFlight.delete(id);
          if (sign === "disconnected" && expectedAlive(history)) inFlight.delete(id);
          if (sign === "received" || sign === "responded" || sign === "refused") history?.push(sign);
          if (action.does === "failed" && action.failure === "rejected") history?.push("rejected");
          if (action.does === "failed") liveness.failed(id, action.failure);
          else liveness[action.does](id);
        }
        const expected = [2n, 3n].map((id) => expectedAlive(histories.get(id)));
        expect([2n, 3n].map((id) => liveness.isAlive(id))).toEqual(expected);
      }
    });
    const onlyResponding = Array(40)
      .fill([
        { does: "responded", id: 2n },
        { does: "responded", id: 3n },
        { does: "received", id: 3n },
        { does: "tick" },
      ])
      .flat();
    await fc.assert(property, {
      ...propertyRuns(60),
      endOnFailure: true,
      examples: [[[{ does: "watch" }, ...onlyResponding]]],
    });
  });
});
