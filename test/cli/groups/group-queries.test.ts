// How commands put together what processes with many groups say: page by page, from whoever knows most, and each process once.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, createRouterTransport, type ServiceImpl } from "@connectrpc/connect";
import { afterEach, expect, test, vi } from "vitest";
import {
  GroupState,
  type ProcessReportSchema,
  RaftHostService,
  RaftMetricsService,
} from "../../../src/gen/service_pb.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

type Host = Partial<ServiceImpl<typeof RaftHostService>>;

const processOf = (id: bigint, led = 1) => ({
  ...{ id, address: `h:${id}`, metrics: { id, clusterId: "broker", version: "1.0.0" } },
  groups: { running: 3, led },
});
const ALL = [1n, 2n, 3n].map((id) => processOf(id));

/** Of groups 1 to 3, one on each page, each failed on one process. */
const pages: NonNullable<Host["groups"]> = ({ fromId }) => {
  const id = fromId === 0n ? 1n : fromId;
  const report = { id, processId: id, state: GroupState.FAILED, problem: "torn", voters: [1n, 2n, 3n] };
  return { groups: id > 3n ? [] : [report], nextId: id < 3n ? id + 1n : 0n };
};

/** The others are away. */
function hosts(byEndpoint: Readonly<Record<string, Host>>) {
  return callInMemory((endpoint) => {
    const host = byEndpoint[endpoint];
    if (host === undefined) return undefined;
    const { processes = () => ({ id: 1n, processes: ALL }), groups = pages, ...others } = host;
    const answers: Host = { ...others, processes, groups };
    return createRouterTransport((router) => {
      router.service(RaftHostService, answers);
      router.service(RaftMetricsService, { metrics: () => ({ id: BigInt(endpoint.slice(2)), term: 4n }) });
    });
  });
}

async function jsonOf(...args: readonly string[]) {
  const { status, lines, notes } = await runInProcess(...args, "--json");
  return { status, notes, said: lines.map((line): unknown => JSON.parse(line)) };
}

test("all pages are read, and no group is asked for twice", async () => {
  const asked = hosts({ "h:1": {} });
  const { said } = await jsonOf("status", "-e", "h:1");
  expect(said).toMatchObject([
    ...[{ endpoint: "h:1" }, { endpoint: "h:2" }, { endpoint: "h:3" }],
    ...["1", "2", "3"].map((group) => ({ group, id: group, state: "failed", problem: "torn" })),
  ]);
  const from = asked.flatMap(({ method, request }) => (method === "Groups" ? [request] : []));
  expect(from.slice(1)).toEqual([
    { unhealthy: true, unwell: true, allProcesses: true },
    { unhealthy: true, unwell: true, allProcesses: true, fromId: "2" },
    { unhealthy: true, unwell: true, allProcesses: true, fromId: "3" },
  ]);
});

test("a process that has not listed its groups is not taken for one without any", async () => {
  // They have groups, or this would be a node like any other.
  hosts({
    "h:1": {
      groups: ({ limit }) =>
        limit === 1 ? { groups: [{ id: 1n }] } : { groups: [], silentProcesses: [2n], nextId: 0n },
    },
  });
  const { said } = await jsonOf("status", "-e", "h:1");
  expect(said).toMatchObject([
    { id: "1", groups: { running: 3 } },
    { id: "2", problem: "it did not list its groups in time" },
    { id: "3", groups: { running: 3 } },
  ]);
});

test("each process is there once, as whoever knows most has told it, and endpoints where nobody is", async () => {
  const alone = { processes: () => ({ id: 4n, processes: [{ ...processOf(4n), groups: {} }] }) };
  const some: MessageInitShape<typeof ProcessReportSchema>[] = [
    processOf(1n),
    { id: 2n, address: "h:2", problem: "it did not answer" },
  ];
  const asked = hosts({ "h:4": alone, "h:1": { processes: () => ({ id: 1n, processes: some }) }, "h:3": {} });
  const { said } = await jsonOf("status", "-e", "h:4,h:1,h:2,h:3,h:9");
  expect(said.slice(0, 5)).toMatchObject([
    { id: "0", endpoint: "h:9", problem: expect.stringContaining("ECONNREFUSED") },
    ...["1", "2", "3", "4"].map((id) => ({ id, endpoint: `h:${id}`, groups: {} })),
  ]);
  expect(said).toHaveLength(5 + 3);
  const listing = asked.filter(({ method }) => method === "Groups").map(({ endpoint }) => endpoint);
  expect(new Set(listing)).toEqual(new Set(["h:3"]));
});

test("of endpoints of two clusters, neither hides the other, though their nodes have the same ids", async () => {
  const others = ALL.map(({ id, metrics, groups }) => {
    return { id, address: `x:${id}`, metrics: { ...metrics, clusterId: "other" }, groups };
  });
  hosts({ "h:1": {}, "x:1": { processes: () => ({ id: 1n, processes: others }) } });
  const endpoints = ["h:1", "x:1"];
  for (const order of [endpoints, endpoints.toReversed()]) {
    const { said } = await jsonOf("status", "-e", order.join());
    const nodes = ["h:1", "h:2", "h:3", "x:1", "x:2", "x:3"];
    const shown = nodes.map((endpoint) => expect.objectContaining({ endpoint, groups: expect.anything() }));
    expect(said.slice(0, 6)).toEqual(expect.arrayContaining(shown));
    const { status, lines } = await runInProcess("doctor", "-e", order.join());
    expect([status, lines.at(0)]).toEqual([
      1,
      expect.stringMatching(/^problem +identity .* several clusters: .*1 belongs to/),
    ]);
  }
});

/**
 * Groups 1 to 3 on seven processes, in a chain: each process knows only those that it shares a group with.
 * @param failed the process whose members have failed
 */
function chain(failed?: bigint) {
  const reports = [1n, 2n, 3n].flatMap((id) => {
    const voters = [2n * id - 1n, 2n * id, 2n * id + 1n];
    return voters.map((processId) => {
      const state = processId === failed ? GroupState.FAILED : GroupState.RUNNING;
      return { id, processId, state, voters, leaderId: 2n * id };
    });
  });
  const hostOf = (self: bigint): Host => {
    const known = new Set(reports.flatMap(({ processId, voters }) => (processId === self ? voters : [])));
    return {
      processes: () => ({ id: self, processes: [...known].map((id) => processOf(id)) }),
      groups: ({ fromId, unhealthy }) => ({
        groups: reports.filter(
          ({ id, processId }) => id >= fromId && known.has(processId) && (!unhealthy || processId === failed),
        ),
      }),
    };
  };
  return hosts(Object.fromEntries(reports.map(({ processId: id }) => [`h:${id}`, hostOf(id)])));
}

test.each<[string, string[], string]>([
  ["h:1", [], "7 nodes, 3 groups"],
  ["h:1,h:7", [], "7 nodes, 3 groups"],
  ["h:1", ["--group", "2"], "5 nodes, 1 group"],
  ["h:1,h:7", ["--group", "3"], "6 nodes, 1 group"],
])("doctor finds the members that share no group with %s %j", async (endpoints, flags, found) => {
  chain();
  const { lines } = await runInProcess("doctor", "-e", endpoints, ...flags);
  expect(lines.filter((line) => !line.startsWith("ok"))).toEqual(["healthy, 0 warnings"]);
  expect(lines[0]).toContain(found);
});

test.each([3n, 7n])(
  "status lists each unhealthy group of every endpoint once: on node %s",
  async (failed) => {
    chain(failed);
    const { lines } = await runInProcess("status", "-e", "h:1,h:4,h:7", "--json");
    expect(lines.filter((line) => line.includes('"group":'))).toEqual(
      (failed === 3n ? [1, 2] : [3]).map((group) =>
        expect.stringContaining(`"group":"${group}","id":"${failed}"`),
      ),
    );
  },
);

test("a group is only said to be missing on nodes that have answered", async () => {
  const processes: MessageInitShape<typeof ProcessReportSchema>[] = [
    processOf(1n),
    { id: 2n, address: "h:2", problem: "it did not answer" },
  ];
  hosts({ "h:1": { processes: () => ({ id: 1n, processes }), groups: () => ({}) } });
  expect(await runInProcess("status", "-e", "h:1,h:9", "--group", "7")).toMatchObject({
    status: 1,
    notes: "error: there is no group 7 on the nodes 1; no answer from h:9, h:2",
  });
});

test("doctor goes on waiting when a process goes away while it is asked, as in a restart", async () => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  let failures = 0;
  const groups = () => {
    failures -= 1;
    if (failures >= 0) throw new ConnectError("shutting down", Code.Unavailable);
    return { groups: [{ id: 1n }] };
  };
  hosts({ "h:1": { groups } });
  for (const [waitMs, times, status] of [
    [0, 1, 4],
    [60_000, 1, 0],
    [1_000, Number.POSITIVE_INFINITY, 4],
  ] as const) {
    failures = times;
    const ended = await inTime(runInProcess("doctor", "-e", "h:1", "--wait-ms", String(waitMs)));
    expect(ended.status, `within ${waitMs} ms: ${ended.notes}`).toBe(status);
  }
});

test("who has a single group is told how its leader is chosen, in place of spreading the leaders of many", async () => {
  callInMemory(() =>
    createRouterTransport((router) => router.service(RaftMetricsService, { metrics: () => ({ id: 1n }) })),
  );
  expect(await jsonOf("leader", "balance", "-e", "h:1")).toMatchObject({
    ...{ status: 1, said: [] },
    notes: expect.stringContaining("`placement-center leader transfer` chooses the leader"),
  });
});

test("of one group, each member says how it is, also one that does not have it", async () => {
  const reports = [
    { id: 2n, processId: 1n, state: GroupState.RUNNING, voters: [1n, 2n], learners: [3n] },
    { id: 2n, processId: 3n, state: GroupState.OPENING },
  ];
  hosts({ "h:1": { groups: () => ({ groups: reports }) } });
  const { status, said } = await jsonOf("status", "-e", "h:1", "--group", "2");
  expect([status, said]).toMatchObject([
    0,
    [
      { endpoint: "h:1", id: "1", term: "4" },
      { id: "2", state: "missing", problem: "node 2 does not have it" },
      { id: "3", state: "opening" },
    ],
  ]);
  expect(await jsonOf("status", "-e", "h:1", "--group", "3")).toMatchObject({
    status: 1,
    notes: expect.stringContaining("there is no group 3 on the nodes 1, 2, 3"),
  });
});

test.each([
  { voters: [1n, 3n], learners: [] },
  { voters: [1n], learners: [3n] },
])(
  "a member that says nothing of a group is shown, and no other process: learners $learners",
  async (members) => {
    const report = { id: 2n, processId: 1n, state: GroupState.RUNNING, ...members };
    hosts({ "h:1": { groups: () => ({ groups: [report] }) } });
    const { said } = await jsonOf("status", "-e", "h:1", "--group", "2");
    expect(said).toMatchObject([{ id: "1" }, { id: "3", state: "missing" }]);
  },
);

test("who finds nobody that knows a group is told which one it was", async () => {
  hosts({});
  expect(await jsonOf("status", "-e", "h:1", "--group", "7", "--deadline-ms", "300")).toMatchObject({
    status: 4,
    notes: expect.stringContaining("no node answered for group 7"),
  });
});

test("leader balance asks every process, and says where it could not be done", async () => {
  const balanced = (moved: number): Host => ({ balanceLeaders: () => ({ moved, waiting: 1 }) });
  const asked = hosts({ "h:1": balanced(2), "h:2": balanced(0), "h:3": balanced(0) });
  expect(await jsonOf("leader", "balance", "-e", "h:1")).toMatchObject({
    status: 0,
    said: [2, 0, 0].map((moved, at) => ({ id: `${at + 1}`, moved, waiting: 1, problem: "" })),
  });
  const waits = asked.flatMap(({ method, timeoutMs }) => (method === "BalanceLeaders" ? [timeoutMs] : []));
  expect(waits).toEqual([600_000, 600_000, 600_000]);

  vi.restoreAllMocks();
  const refusing: Host = {
    balanceLeaders: () => {
      throw new ConnectError("not now", Code.Unavailable);
    },
  };
  hosts({ "h:1": balanced(2), "h:2": refusing });
  expect(await jsonOf("leader", "balance", "-e", "h:1")).toMatchObject({
    status: 1,
    said: [
      { id: "1", moved: 2, problem: "" },
      { id: "2", moved: 0, problem: expect.stringContaining("not now") },
      { id: "3", moved: 0, problem: expect.stringContaining("ECONNREFUSED") },
    ],
  });
});
