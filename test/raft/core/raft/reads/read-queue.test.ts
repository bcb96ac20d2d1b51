import { describe, expect, test } from "vitest";
import { JointConfig } from "../../../../../src/raft/core/quorum/joint.js";
import { MajorityConfig } from "../../../../../src/raft/core/quorum/majority.js";
import { decodeToken, encodeToken, ReadQueue } from "../../../../../src/raft/core/raft/reads/read-queue.js";

const SELF = 1n;
const VOTERS = new JointConfig(new MajorityConfig([1n, 2n, 3n]));

/** Returns a queue with this many reads, at commit indexes 1, 2, … */
function queueOf(reads: number): ReadQueue {
  const queue = new ReadQueue();
  for (let nth = 1; nth <= reads; nth += 1)
    queue.add({ from: 0n, context: new Uint8Array([nth]), requestToken: new Uint8Array() }, BigInt(nth));
  return queue;
}

const confirmed = (queue: ReadQueue): bigint[] => queue.takeConfirmed(SELF, VOTERS).map(({ index }) => index);

describe("read confirmation", () => {
  test("a late echo of an older token does not undo a newer one", () => {
    const queue = queueOf(3);
    queue.recordAck(2n, 3n);
    queue.recordAck(2n, 1n);
    expect(confirmed(queue)).toEqual([1n, 2n, 3n]);
  });

  test("a token that is echoed before it is issued confirms nothing", () => {
    const queue = queueOf(1);
    queue.recordAck(2n, 1n);
    queue.recordAck(2n, 2n);
    queue.recordAck(2n, 99n);
    expect(confirmed(queue)).toEqual([1n]);
    queue.add({ from: 0n, context: new Uint8Array([2]), requestToken: new Uint8Array() }, 2n);
    expect(confirmed(queue), "a response to a heartbeat sent before the read").toEqual([]);
  });
});

describe("the start of the lease", () => {
  test("is the send time of the newest round that a quorum has acknowledged", () => {
    const queue = new ReadQueue();
    const tokens = [10, 20, 30].map((tick) => queue.beginLeaseRound(tick, 100));
    expect(queue.leaseStartTick).toBeUndefined();
    confirmed(queue);
    expect(queue.leaseStartTick, "no peer has responded").toBeUndefined();
    queue.recordAck(3n, tokens[1] ?? 0n);
    confirmed(queue);
    expect(queue.leaseStartTick).toBe(20);
    queue.recordAck(2n, tokens[0] ?? 0n);
    confirmed(queue);
    expect(queue.leaseStartTick, "an older round").toBe(20);
  });

  test("is not evicted by many rounds within one tick", () => {
    const queue = new ReadQueue();
    const first = queue.beginLeaseRound(10, 2);
    const second = queue.beginLeaseRound(11, 2);
    for (let read = 0; read < 50; read += 1) queue.beginLeaseRound(11, 2);
    queue.recordAck(2n, first);
    confirmed(queue);
    expect(queue.leaseStartTick).toBe(10);
    queue.recordAck(2n, second);
    confirmed(queue);
    expect(queue.leaseStartTick).toBe(11);
  });

  test("ignores rounds that were evicted, oldest first", () => {
    const queue = new ReadQueue();
    const tokens = [10, 20, 30, 40].map((tick) => queue.beginLeaseRound(tick, 2));
    queue.recordAck(2n, tokens[1] ?? 0n);
    confirmed(queue);
    expect(queue.leaseStartTick).toBeUndefined();
    queue.recordAck(2n, tokens[2] ?? 0n);
    confirmed(queue);
    expect(queue.leaseStartTick).toBe(30);
  });
});

test("a token is encoded as exactly eight bytes", () => {
  for (const token of [0n, 1n, 255n, 2n ** 40n, 2n ** 64n - 1n])
    expect(decodeToken(encodeToken(token))).toBe(token);
  expect([...encodeToken(258n)]).toEqual([0, 0, 0, 0, 0, 0, 1, 2]);
  for (const length of [0, 7, 9]) expect(decodeToken(new Uint8Array(length))).toBeUndefined();
  expect(decodeToken(new Uint8Array(12).subarray(4)), "a view of a larger buffer").toBe(0n);
});
