// Which groups a command applies to, on nodes that respond, respond late, or do not respond.

import { Code, ConnectError, createRouterTransport, type Transport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { GroupState, RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { NO_LEADER, toConnectError } from "../../../src/protocol/connect-errors.js";
import { ServiceError } from "../../../src/raft/routing/errors.js";
import { inTime } from "../../support/simulated-time.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { simulateTime } from "../surroundings.js";

beforeEach(simulateTime);
afterEach(() => {
  vi.restoreAllMocks();
});

interface Cluster {
  readonly groups: readonly bigint[];
  readonly silent?: readonly bigint[];
  /** The code with which the first queries for the processes fail, and how many do. */
  readonly failure?: readonly [Code, number];
  /** What the nodes say about themselves. Default: nothing. */
  readonly manyGroups?: boolean;
}

const DENIED = toConnectError(new ServiceError("permissionDenied", "access denied"), "read", NO_LEADER);
const MEMBERS = { membership: { members: [{ id: 1n, address: "h:1" }] } };

/** Serves three processes. Those that respond have all groups, and the calls to a group succeed. */
function nodeOf({
  groups,
  manyGroups,
  silent = [],
  failure: [code, times] = [Code.Unknown, 0],
}: Cluster): Transport {
  const ids = [1n, 2n, 3n];
  const up = ids.filter((id) => !silent.includes(id));
  const processes = ids.map((id) => ({
    id,
    address: `h:${id}`,
    ...(up.includes(id) && { metrics: { id }, groups: { running: groups.length } }),
  }));
  const reports = groups.flatMap((id) =>
    up.map((processId) => ({ id, processId, state: GroupState.RUNNING })),
  );
  const identity = manyGroups === undefined ? undefined : { manyGroups };
  let queries = 0;
  return createRouterTransport(({ service }) => {
    service(RaftHostService, {
      processes: () => {
        queries += 1;
        if (queries <= times)
          throw code === Code.PermissionDenied ? DENIED : new ConnectError("it failed", code);
        return { id: 1n, processes, directory: {} };
      },
      groups: () => ({ groups: reports }),
    });
    service(RaftMetricsService, { members: () => MEMBERS, metrics: () => ({ id: 1n, identity }) });
    service(RaftAdminService, { removeNode: () => MEMBERS, changeMembership: () => MEMBERS });
  });
}

async function run(line: string, cluster: Cluster) {
  const node = nodeOf(cluster);
  const asked = callInMemory(() => node);
  const ran = await inTime(runInProcess(...line.split(" "), "-e", "h:1"));
  return { ...ran, methods: new Set(asked.map(({ method }) => method)) };
}

const [ALL, GROUP_0, ONLY] = [/^scope: all groups$/, /^scope: group 0 alone/, /^id +address/];

test.each<[string, string, Cluster, RegExp]>([
  ["member remove 3", "many groups", { groups: [0n, 1n] }, ALL],
  ["member remove 3", "group 0 alone", { groups: [0n] }, ALL],
  ["member set 1", "group 0 alone", { groups: [0n] }, ONLY],
  ["member remove 3", "one timeout", { groups: [0n, 1n], failure: [Code.DeadlineExceeded, 1] }, ALL],
  ["member remove 3", "a node that starts late", { groups: [0n, 1n], failure: [Code.Unavailable, 5] }, ALL],
  [
    "member remove 3",
    "a single-group node",
    { groups: [], failure: [Code.Unimplemented, 1], manyGroups: false },
    ONLY,
  ],
  ["member remove 3", "an older single-group node", { groups: [], failure: [Code.Unimplemented, 2] }, ONLY],
  ["member remove 3", "one 404 of a proxy", { groups: [0n, 1n], failure: [Code.Unimplemented, 1] }, ALL],
  ["member remove 3 --force", "a group 0", { groups: [0n, 1n] }, GROUP_0],
  ["member remove 3 --group 0", "many groups", { groups: [0n, 1n] }, /^scope: group 0$/],
  ["member set 1", "a group 0", { groups: [0n, 1n] }, GROUP_0],
  ["member set 1", "no group 0", { groups: [1n], silent: [3n] }, ALL],
  ["member set 1 --all-groups", "a group 0", { groups: [0n, 1n] }, ALL],
  ["state diff", "a group 0", { groups: [0n, 1n] }, /^scope: group 0 alone; --group selects another$/],
  ["skip-entry 5", "a group 0", { groups: [0n, 1n] }, /^scope: group 0 alone; --group selects another$/],
  ["member list", "two silent nodes", { groups: [1n], silent: [2n, 3n] }, ALL],
  ["member list", "a client's token", { groups: [0n, 1n], failure: [Code.PermissionDenied, 1] }, ONLY],
  ["status", "group 0, and a silent node", { groups: [0n], silent: [3n] }, /^endpoint/],
  ["status", "group 0, and two silent nodes", { groups: [0n], silent: [2n, 3n] }, ALL],
])("the first line of `%s` states its scope, given %s", async (line, _, cluster, scope) => {
  expect((await run(line, cluster)).lines[0]).toMatch(scope);
});

test.each([
  "member list",
  "member add 4 h:4",
  "member promote 4 --force",
  "member remove 3",
  "member set 1",
  "member update 3 h:4",
  "member replace 3 --with 4=h:4",
  "member drain 3",
  "leader transfer",
  "leader balance",
  "snapshot save backup",
  "status",
  "status --group 0",
  "member add 4 h:4 --group 0",
  "state diff --group 1",
])("`%s` calls no group and exits with 4 if the query for the groups times out", async (line) => {
  const { status, methods } = await run(line, { groups: [0n, 1n], failure: [Code.DeadlineExceeded, 100] });
  expect([status, methods]).toEqual([4, new Set(["Processes"])]);
});

test("a command changes nothing if a proxy has no route to the groups of a node that has many", async () => {
  const cluster = { groups: [0n, 1n], failure: [Code.Unimplemented, 100], manyGroups: true } as const;
  const { notes, methods } = await run("member replace 3 --with 4=h:4", cluster);
  expect(notes).toContain("check the routes of the proxy");
  expect(methods).toEqual(new Set(["Processes", "Metrics"]));
});

test("a command for group 0 does not turn to all groups while nodes that may have it are silent", async () => {
  expect(await run("member set 1", { groups: [1n], silent: [2n, 3n] })).toMatchObject({
    status: 4,
    notes: expect.stringContaining("nodes 2, 3 do not respond, and may have a group 0"),
  });
});
