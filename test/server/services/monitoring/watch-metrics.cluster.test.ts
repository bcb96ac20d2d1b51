import { createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftMetricsService, Role } from "../../../../src/gen/raftnode/metrics_pb.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { errorOf, PROTOCOLS, refusalOf, transportTo } from "../../../support/calls.js";
import { startGroup } from "../../../support/nodes.js";

test.each(PROTOCOLS)(
  "metrics are sent at once and on every change, until the node stops, over %s",
  async (protocol) => {
    const { leader } = await startGroup(1);
    // This ensures that no work is in flight.
    await leader.node.propose(Buffer.from("before"));
    const client = createClient(RaftMetricsService, transportTo(leader, protocol));
    const stream = client.watchMetrics({ intervalMs: 100 })[Symbol.asyncIterator]();
    const first = (await stream.next()).value;
    // Only the unary call includes the time and the disk usage.
    expect(first).toEqual({ ...(await client.metrics({})), nowMs: 0n, usage: undefined });
    expect(first).toMatchObject({ id: 1n, role: Role.LEADER, clusterId: "test" });
    const waiting = stream.next();
    const { index } = await leader.node.propose(Buffer.from("word"));
    // Intermediate updates may come first, but one must report the applied write.
    let seen = (await waiting).value;
    while (seen !== undefined && seen.applied < index) seen = (await stream.next()).value;
    expect(seen?.applied).toBe(index);

    const end = errorOf(stream.next());
    await leader.close();
    expect(errorDetail(await end)?.reason).toBe("shuttingDown");
  },
);

test("an invalid interval is refused", async () => {
  const { leader } = await startGroup(1);
  const client = createClient(RaftMetricsService, transportTo(leader));
  const watch = (intervalMs: number) => client.watchMetrics({ intervalMs })[Symbol.asyncIterator]().next();
  for (const intervalMs of [1, 99, 600_001]) {
    expect(await refusalOf(watch(intervalMs))).toEqual({
      reason: "invalidArgument",
      message: `interval_ms is ${intervalMs}: give 100 to 600000, or 0 for 1000`,
    });
  }
});
