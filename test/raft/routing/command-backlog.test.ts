// A write takes room in the backlog of its process until it has ended, in whatever way.

import { expect, test } from "vitest";
import { CommandBacklog } from "../../../src/raft/routing/command-backlog.js";
import { LeaderRouter } from "../../../src/raft/routing/leader-router.js";
import { LocalClient } from "../../../src/raft/routing/local-client.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { Group } from "../../support/node-harness.js";

const UNIT = 10_000;

test.each(["applied", "noLeader", "tooLarge", "inboxFull"] as const)(
  "a write beyond the limit is refused until an earlier one has ended as %s",
  async (ending) => {
    const group = await Group.led([1n, 2n, 3n]);
    const { node } = group.stations.find(({ node }) => !node.isLeader) ?? expect.fail();
    const clock = new ManualClock();
    const client = new LocalClient({
      router: new LeaderRouter({ node, clock }),
      node,
      logger: SILENT,
      backlog: new CommandBacklog(10.9 * UNIT),
      forward: async () => {
        if (ending !== "applied") throw new RaftNodeError(ending, "from the leader");
        return { index: 1n, result: new Uint8Array() };
      },
    });
    const write = (units: number): Promise<string> =>
      client.write(Buffer.alloc(units * UNIT), { deadlineMs: 100 }).then(
        () => "applied",
        ({ code, message }: RaftNodeError) => (message.includes("their limit") ? "refused" : code),
      );
    for (const sizes of [
      [6, 5, 4],
      [6, 5, 4],
      [11, 1],
    ]) {
      const outcomes = Promise.all(sizes.map(write));
      await clock.advance(100);
      expect(await outcomes).toEqual([ending, "refused", ending].slice(0, sizes.length));
    }
    await group.stop();
  },
);

test("commands of one byte are refused before their calls fill the limit with 2 KiB each", () => {
  const backlog = new CommandBacklog(1000 * 2048);
  const reserved = Array.from({ length: 1000 }, () => backlog.reserve(1));
  expect([reserved.at(500), reserved.at(-1)]).toEqual([expect.any(Function), expect.any(RaftNodeError)]);
});
