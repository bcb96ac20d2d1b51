// `doctor` tells a node that lags from one that keeps up with writes, by querying the nodes twice.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { checkCluster } from "../../../src/admin/diagnosis/check-cluster.js";
import { checkGroups } from "../../../src/admin/diagnosis/check-groups.js";
import { lookTwiceIfBehind, type Responses } from "../../../src/cli/doctor/second-look.js";
import { GroupReportSchema, GroupState } from "../../../src/gen/raftnode/host_pb.js";
import { MetricsResponseSchema } from "../../../src/gen/raftnode/metrics_pb.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";

/** The commit index, and the applied index of node 2. Node 1 leads, and has applied everything. */
type Moment = readonly [bigint, bigint];

const IDS = [1n, 2n];

const progressOf = (id: bigint, [commit, applied]: Moment) => ({
  leaderId: 1n,
  term: 2n,
  commit,
  applied: id === 1n ? commit : applied,
});

function oneGroup(moment: Moment): Responses {
  const membership = { members: IDS.map((id) => ({ id, address: `h:${id}` })) };
  return IDS.map((id) => ({
    endpoint: `h:${id}`,
    clockAheadMs: 0,
    metrics: create(MetricsResponseSchema, { id, membership, ...progressOf(id, moment) }),
  }));
}

function manyGroups(moment: Moment): Responses {
  const group = { id: 7n, state: GroupState.RUNNING, voters: IDS };
  const groups = IDS.map((id) =>
    create(GroupReportSchema, { ...group, processId: id, ...progressOf(id, moment) }),
  );
  return { processes: [], groups };
}

async function lagFindings(looks: readonly Responses[]) {
  const clock = new ManualClock();
  const left = [...looks];
  const looking = lookTwiceIfBehind(async () => left.shift() ?? expect.fail("one query too many"), clock);
  await clock.settle();
  await clock.advance(1_000);
  const { responses, earlierCommits } = await looking;
  const findings =
    "groups" in responses
      ? checkGroups(responses, earlierCommits)
      : checkCluster(responses, earlierCommits.get(0n));
  return findings.filter(({ check }) => check === "lag");
}

test.each<[string, readonly Moment[], string, boolean]>([
  ["is up to date", [[900n, 900n]], "every node has applied all committed entries, up to 900", false],
  [
    "keeps up with writes",
    [
      [900n, 890n],
      [950n, 900n],
    ],
    "every node has applied at least 900 of 950 committed entries",
    false,
  ],
  [
    "applies a few entries slowly",
    [
      [900n, 860n],
      [900n, 890n],
    ],
    "it has applied 890 of 900 entries",
    true,
  ],
  ["is far behind", [[9_000n, 10n]], "it has applied 10 of 9000 entries", true],
])("doctor reports a node that %s as such", async (_, moments, says, waits) => {
  expect(await lagFindings(moments.map(oneGroup))).toMatchObject([
    { says, severity: waits ? "warning" : "ok" },
  ]);
  for (const responses of [moments.map(oneGroup), moments.map(manyGroups)])
    expect((await lagFindings(responses)).some(({ passes }) => passes)).toBe(waits);
});
