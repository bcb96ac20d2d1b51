// Tests when a peer counts as down, and when it is probed.

import { expect, test } from "vitest";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { CrashDetector } from "../../../../src/raft/transport/liveness/crash-detector.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

interface Fixture {
  readonly clock: ManualClock;
  readonly detector: CrashDetector;
  readonly probed: NodeId[];
  readonly reported: NodeId[];
  /** A request arrives on a new connection. Returns a function that closes the connection. */
  connect(id: NodeId): () => void;
}

function fixture(): Fixture {
  const clock = new ManualClock();
  const probed: NodeId[] = [];
  const reported: NodeId[] = [];
  const detector = new CrashDetector({
    clock,
    peers: () => [2n, 3n],
    probe: (id) => probed.push(id),
    onDown: (id) => reported.push(id),
  });
  const connect = (id: NodeId): (() => void) => {
    const listeners: (() => void)[] = [];
    detector.received(id, { onClose: (listener) => listeners.push(listener) });
    return () => listeners.pop()?.();
  };
  return { clock, detector, probed, reported, connect };
}

test("a peer is down from a refusal after its last connection until its next request", () => {
  const { detector, probed, reported, connect } = fixture();
  for (const close of [connect(2n), connect(2n)]) {
    detector.refused(2n);
    close();
    expect(detector.isDown(2n)).toBe(false);
  }
  expect(probed).toEqual([2n]);
  detector.refused(2n);
  detector.refused(2n);
  expect([detector.isDown(2n), reported]).toEqual([true, [2n]]);
  connect(2n)();
  expect(detector.isDown(2n)).toBe(false);
});

test("refusals do not count where inbound connections cannot be observed", () => {
  const { detector } = fixture();
  detector.refused(2n);
  expect(detector.isDown(2n)).toBe(false);
  detector.received(2n, {});
  detector.refused(2n);
  expect(detector.isDown(2n)).toBe(false);
});

test("when a peer crashes, an old refusal of another peer is checked again", () => {
  const { clock, detector, probed, connect } = fixture();
  const close = connect(2n);
  detector.refused(3n);
  clock.jump(1_000);
  close();
  detector.refused(2n);
  expect([detector.isDown(3n), probed]).toEqual([false, [2n, 3n]]);
});

test("a peer that closes every connection is not dialled in a tight loop", () => {
  const { clock, detector, probed, connect } = fixture();
  connect(2n)();
  for (let times = 0; times < 100; times += 1) detector.disconnected(2n);
  const dials = probed.length;
  expect(dials).toBeLessThan(10);
  clock.jump(1_000);
  detector.disconnected(2n);
  expect(probed).toHaveLength(dials + 1);
});
