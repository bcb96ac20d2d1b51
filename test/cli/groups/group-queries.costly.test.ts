// How commands merge the reports of multi-group processes: page by page, from the best-informed process, and with each process
// listed once.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, createRouterTransport, type ServiceImpl } from "@connectrpc/connect";
import { afterEach, describe, expect, test, vi } from "vitest";
import { queryHost } from "../../../src/cli/groups/query-host.js";
import { GroupState, type ProcessReportSchema, RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

type Host = Partial<ServiceImpl<typeof RaftHostService>>;

const processOf = (id: bigint, led = 1) => ({
  id,
  address: `h:${id}`,
  metrics: { id, clusterId: "broker", version: "1.0.0" },
  groups: { running: 3, led },
});
const ALL = [1n, 2n, 3n].map((id) => processOf(id));

/** Serves groups 1 to 3, one per page. Each group has failed on one process. */
const pages: NonNullable<Host["groups"]> = ({ fromId }) => {
  const id = fromId === 0n ? 1n : fromId;
  const report = { id, processId: id, state: GroupState.FAILED, problem: "torn", voters: [1n, 2n, 3n] };
  return { groups: id > 3n ? [] : [report], nextId: id < 3n ? id + 1n : 0n };
};

/** Serves the given endpoints. All others are unreachable. */
function hosts(byEndpoint: Readonly<Record<string, Host>>, members: { id: bigint; address: string }[] = []) {
  return callInMemory((endpoint) => {
    const host = byEndpoint[endpoint];
    if (host === undefined) return undefined;
    const { processes = () => ({ id: 1n, processes: ALL }), groups = pages, ...others } = host;
    const responses: Host = { ...others, processes, groups };
    return createRouterTransport((router) => {
      router.service(RaftHostService, responses);
      router.service(RaftMetricsService, {
        metrics: () => ({ id: BigInt(endpoint.slice(2)), term: 4n, membership: { members } }),
      });
    });
  });
}

async function jsonOf(...args: readonly string[]) {
  const { status, lines, notes } = await runInProcess(...args, "--json");
  return { status, notes, said: lines.map((line): unknown => JSON.parse(line)) };
}

test("doctor asks the peers that its endpoint hears but cannot reach", async () => {
  const own = { ...processOf(1n), metrics: { ...processOf(1n).metrics, oneWayPeers: [2n] } };
  hosts({
    "h:1": {
      processes: () => ({ id: 1n, processes: [own, { id: 2n, address: "h:2", problem: "timeout" }] }),
    },
    "h:2": { processes: () => ({ id: 2n, processes: [own, processOf(2n), processOf(3n)] }) },
  });
  const { lines } = await runInProcess("doctor", "-e", "h:1");
  expect(lines.join("\n")).toMatch(/all 3 nodes respond.*node 1: it hears from node 2, but cannot reach it/s);
});

test("doctor gives up no peer that its endpoint hears, although neither can reach it", async () => {
  const own = { ...processOf(1n), metrics: { ...processOf(1n).metrics, oneWayPeers: [2n] } };
  const report = { id: 1n, processId: 1n, state: GroupState.RUNNING, leaderId: 2n, voters: [1n, 2n] };
  hosts({
    "h:1": {
      processes: () => ({ id: 1n, processes: [own, { id: 2n, address: "h:2", problem: "timeout" }] }),
      groups: () => ({ groups: [report] }),
    },
  });
  const { status, lines } = await runInProcess("doctor", "-e", "h:1");
  expect([status, lines.join("\n")]).toEqual([1, expect.not.stringMatching(/recover|start node/)]);
});

test("reads all pages and requests no group twice", async () => {
  const asked = hosts({ "h:1": {} });
  const { said } = await jsonOf("status", "-e", "h:1");
  expect(said).toMatchObject([
    { endpoint: "h:1" },
    { endpoint: "h:2" },
    { endpoint: "h:3" },
    ...["1", "2", "3"].map((group) => ({ group, id: group, state: "failed", problem: "torn" })),
  ]);
  const from = asked.flatMap(({ method, request }) => (method === "Groups" ? [request] : []));
  expect(from.slice(1)).toEqual([
    { unhealthy: true, allProcesses: true },
    { unhealthy: true, allProcesses: true, fromId: "2" },
    { unhealthy: true, allProcesses: true, fromId: "3" },
  ]);
});

test("a process that did not list its groups is not shown as having none", async () => {
  hosts({
    "h:1": {
      groups: () => ({ groups: [], silentProcesses: [2n], nextId: 0n }),
    },
  });
  const { said } = await jsonOf("status", "-e", "h:1");
  expect(said).toMatchObject([
    { id: "1", groups: { running: 3 } },
    { id: "2", problem: "it did not list its groups in time" },
    { id: "3", groups: { running: 3 } },
  ]);
});

test("lists each process once from the fullest report, plus unreachable endpoints", async () => {
  const alone = { processes: () => ({ id: 4n, processes: [{ ...processOf(4n), groups: {} }] }) };
  const some: MessageInitShape<typeof ProcessReportSchema>[] = [
    processOf(1n),
    { id: 2n, address: "h:2", problem: "it did not respond" },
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

test("shows both of two clusters whose nodes have the same ids", async () => {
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
      expect.stringMatching(/^problem +identity .* different clusters: .*1 belongs to/),
    ]);
  }
});

/**
 * Serves groups 1 to 3 on a chain of seven processes. Each process knows only those that it shares a group with.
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
  "status lists each unhealthy group once across endpoints (node %s failed)",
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

describe("queryHost", () => {
  const optionsFor = (...endpoints: string[]) => ({ endpoints, deadlineMs: 60_000, withoutToken: true });
  const questionsOf = (asked: ReturnType<typeof hosts>) =>
    asked.map(({ endpoint, method }) => `${endpoint} ${method}`);
  const knowing = (self: bigint, ...others: bigint[]) => {
    return () => ({ id: self, processes: [self, ...others].map((id) => processOf(id)) });
  };

  test("sorts and deduplicates groups and processes, regardless of query order", async () => {
    const asked = chain();
    const host = await queryHost(optionsFor("h:7", "h:7"), "all");
    expect(host?.processes.map(({ id }) => id)).toEqual([1n, 2n, 3n, 4n, 5n, 6n, 7n]);
    expect(host?.groups.map(({ id, processId }) => `${id} on ${processId}`)).toEqual([
      "1 on 1",
      "1 on 2",
      "1 on 3",
      "2 on 3",
      "2 on 4",
      "2 on 5",
      "3 on 5",
      "3 on 6",
      "3 on 7",
    ]);
    // Only processes that can add information are queried.
    expect(questionsOf(asked)).toEqual([
      "h:7 Processes",
      "h:7 Groups",
      "h:5 Processes",
      "h:5 Groups",
      "h:3 Processes",
      "h:3 Groups",
    ]);
  });

  test.each([
    [60_000, 3_000],
    [2_500, 2_500],
  ])("with a deadline of %d ms, each request times out after %d ms", async (deadlineMs, timeoutMs) => {
    const asked = chain();
    await queryHost({ ...optionsFor("h:1"), deadlineMs }, "all");
    expect(new Set(asked.map((question) => question.timeoutMs))).toEqual(new Set([timeoutMs]));
  });

  test("finds a process that is known only as a learner in a neighbour's group", async () => {
    const report = { id: 5n, processId: 2n, voters: [2n], learners: [3n] };
    const groups = () => ({ groups: [report] });
    hosts({
      "h:1": { processes: knowing(1n, 2n), groups },
      "h:2": { processes: knowing(2n, 1n, 3n), groups },
    });
    const host = await queryHost(optionsFor("h:1"), "all");
    expect(host?.processes.map(({ id }) => id)).toEqual([1n, 2n, 3n]);
  });

  test("lists the groups of endpoints that cannot reach each other", async () => {
    const cutOff = (id: bigint, other: bigint): Host => ({
      processes: () => ({
        id,
        processes: [processOf(id), { id: other, address: `old:${other}`, problem: "refused" }],
      }),
      groups: () => ({ groups: [{ id: 5n, processId: id }], silentProcesses: [other] }),
    });
    hosts({ "h:1": cutOff(1n, 2n), "h:2": cutOff(2n, 1n) });
    const host = await queryHost(optionsFor("h:1", "h:2"), "all");
    expect(host.groups.map(({ processId }) => processId)).toEqual([1n, 2n]);
    expect(host.processes.map(({ metrics }) => metrics?.id)).toEqual([1n, 2n]);
  });

  test("flags a process only if it is late for a needed page of its own cluster", async () => {
    const lateForFirstPage: Host["groups"] = ({ fromId }) =>
      fromId === 0n ? { silentProcesses: [2n, 5n], nextId: 9n } : { groups: [{ id: 9n, processId: 1n }] };
    const away = { id: 5n, address: "h:5", problem: "it is away" };
    const stranger = { ...processOf(2n), address: "x:2", metrics: { id: 2n, clusterId: "other" } };
    const asked = hosts({
      "h:1": { processes: () => ({ id: 1n, processes: [...ALL, away] }), groups: lateForFirstPage },
      "h:4": { processes: knowing(4n, 3n), groups: () => ({ silentProcesses: [3n] }) },
      "x:2": { processes: () => ({ id: 2n, processes: [stranger] }) },
    });
    const host = await queryHost(optionsFor("h:1", "h:4", "x:2"), "all");
    expect(host?.processes.map(({ address, problem }) => `${address} ${problem}`.trim())).toEqual([
      "h:1",
      "h:2 it did not list its groups in time",
      "h:3",
      "h:4",
      "h:5 it is away",
      "x:2",
    ]);
    expect(questionsOf(asked)).not.toContain("x:2 Groups");
  });

  test("excludes another cluster's groups, even if its process ids differ", async () => {
    const stranger = { ...processOf(8n), metrics: { id: 8n, clusterId: "other" } };
    const groups = () => ({ groups: [{ id: 9n, processId: 8n }] });
    hosts({ "h:1": {}, "h:8": { processes: () => ({ id: 8n, processes: [stranger] }), groups } });
    expect((await queryHost(optionsFor("h:8", "h:1"), "all"))?.groups.map(({ id }) => id)).toEqual([
      1n,
      2n,
      3n,
    ]);
  });

  test("keeps a process's own report even if another process cannot reach it", async () => {
    const away = [2n, 3n].map((id) => ({ id, address: `h:${id}`, problem: "it is away" }));
    hosts({ "h:1": {}, "h:4": { processes: () => ({ id: 4n, processes: [processOf(4n), ...away] }) } });
    for (const endpoints of [
      ["h:1", "h:4"],
      ["h:4", "h:1"],
    ]) {
      const host = await queryHost(optionsFor(...endpoints), "all");
      expect(
        host?.processes.map(({ problem }) => problem),
        endpoints.join(),
      ).toEqual(["", "", "", ""]);
    }
  });

  test("lists groups through the process that reaches the most others", async () => {
    const away = [1n, 2n, 5n].map((id) => ({ id, address: `h:${id}`, problem: "it is away" }));
    const asked = hosts({
      "h:1": {},
      "h:3": { processes: () => ({ id: 3n, processes: [...away, processOf(3n)] }) },
    });
    const host = await queryHost(optionsFor("h:3", "h:1"), "all");
    expect(questionsOf(asked)).not.toContain("h:3 Groups");
    expect(host?.processes.map(({ id, problem }) => `${id} ${problem}`.trim())).toEqual([
      "1",
      "2",
      "3",
      "5 it is away",
    ]);
  });

  test("reads a single page for one group", async () => {
    const asked = hosts({ "h:1": {} });
    expect((await queryHost(optionsFor("h:1"), { id: 2n }))?.groups).toMatchObject([{ id: 2n }]);
    expect(asked.map(({ request }) => request)).toEqual([{}, { fromId: "2", limit: 1, allProcesses: true }]);
  });

  test("treats a process with no groups yet as a multi-group host", async () => {
    const processes = [{ ...processOf(1n), groups: {} }];
    hosts({ "h:1": { processes: () => ({ id: 1n, processes }), groups: () => ({}) } });
    expect(await queryHost(optionsFor("h:1"), "all")).toMatchObject({ processes: [{ id: 1n }], groups: [] });
  });

  test("fails as unavailable when a process goes down between two pages", async () => {
    const groups: Host["groups"] = (request, context) => {
      if (request.fromId === 2n) throw new ConnectError("shutting down", Code.Unavailable);
      return pages(request, context);
    };
    hosts({ "h:1": { groups } });
    await expect(queryHost(optionsFor("h:1"), "all")).rejects.toMatchObject({
      exitStatus: 4,
      reason: "unreachable",
      message: expect.stringContaining("shutting down"),
    });
  });
});

test("reports a group as missing only on nodes that responded", async () => {
  const processes: MessageInitShape<typeof ProcessReportSchema>[] = [
    processOf(1n),
    { id: 2n, address: "h:2", problem: "it did not respond" },
  ];
  hosts({ "h:1": { processes: () => ({ id: 1n, processes }), groups: () => ({}) } });
  expect(await runInProcess("status", "-e", "h:1,h:9", "--group", "7")).toMatchObject({
    status: 1,
    notes: "error: there is no group 7 on the nodes 1; no response from h:9, h:2",
  });
});

test("doctor keeps waiting when a process goes down mid-query, as in a restart", async () => {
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

test("leader balance on a single group suggests leader transfer", async () => {
  const node = createRouterTransport(({ service }) =>
    service(RaftMetricsService, { metrics: () => ({ id: 1n }) }),
  );
  callInMemory((endpoint) => (endpoint === "h:1" ? node : undefined));
  expect(await jsonOf("leader", "balance", "-e", "h:2")).toMatchObject({ status: 4 });
  expect(await jsonOf("leader", "balance", "-e", "h:1,h:2")).toMatchObject({
    status: 1,
    said: [],
    notes: expect.stringContaining("`raft-node leader transfer` chooses the leader"),
  });
});

test("status --group shows every member, including one that lacks the group", async () => {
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

test("status --group queries only running members and explains the others", async () => {
  const voters = [1n, 2n, 3n, 4n];
  const reports = [
    ...[1n, 2n].map((processId) => ({ id: 7n, processId, state: GroupState.RUNNING, voters })),
    { id: 7n, processId: 3n, state: GroupState.FAILED, problem: "torn" },
    { id: 7n, processId: 5n, state: GroupState.REMOVED },
  ];
  const processes = [...ALL, { id: 4n, address: "h:4", problem: "it did not respond" }, processOf(5n)];
  const asked = hosts({
    "h:1": { processes: () => ({ id: 1n, processes }), groups: () => ({ groups: reports }) },
  });
  const { said } = await jsonOf("status", "-e", "h:1", "--group", "7");
  expect(said).toEqual([
    expect.objectContaining({ endpoint: "h:1", term: "4" }),
    { endpoint: "h:2", id: "2", problem: expect.stringContaining("ECONNREFUSED") },
    { endpoint: "h:3", id: "3", state: "failed", problem: "node 3 failed: torn" },
    { endpoint: "h:4", id: "4", problem: "it did not respond" },
    { endpoint: "h:5", id: "5", state: "removed", problem: "node 5 removed" },
  ]);
  expect(asked.filter(({ method }) => method === "Metrics")).toMatchObject([
    { endpoint: "h:1", group: "7" },
    { endpoint: "h:2", group: "7" },
  ]);
});

test("shows a failed member as failed even if the membership leads to a query", async () => {
  const reports = [
    { id: 7n, processId: 1n, state: GroupState.RUNNING },
    { id: 7n, processId: 3n, state: GroupState.FAILED },
  ];
  hosts({ "h:1": { groups: () => ({ groups: reports }) } }, [{ id: 3n, address: "h:3" }]);
  const { said } = await jsonOf("status", "-e", "h:1", "--group", "7");
  expect(said).toMatchObject([{ id: "1" }, { id: "3", state: "failed" }]);
});

test.each([
  { voters: [1n, 3n], learners: [] },
  { voters: [1n], learners: [3n] },
])("shows a member without a report, but no non-member (learners: $learners)", async (members) => {
  const report = { id: 2n, processId: 1n, state: GroupState.RUNNING, ...members };
  hosts({ "h:1": { groups: () => ({ groups: [report] }) } });
  const { said } = await jsonOf("status", "-e", "h:1", "--group", "2");
  expect(said).toMatchObject([{ id: "1" }, { id: "3", state: "missing" }]);
});

test("names the group when no node responds for it", async () => {
  hosts({});
  expect(await jsonOf("status", "-e", "h:1", "--group", "7", "--deadline-ms", "300")).toMatchObject({
    status: 4,
    notes: expect.stringContaining("no node responded for group 7"),
  });
});

test("leader balance calls every process and reports those that failed", async () => {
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

test("leader balance skips a process that has already failed to respond", async () => {
  const processes = [processOf(1n), { id: 2n, address: "h:2", problem: "it did not respond" }];
  const host: Host = {
    processes: () => ({ id: 1n, processes }),
    balanceLeaders: () => ({ moved: 2, waiting: 3 }),
  };
  const asked = hosts({ "h:1": host, "h:2": host });
  expect(await jsonOf("leader", "balance", "-e", "h:1")).toMatchObject({
    status: 1,
    said: [
      { endpoint: "h:1", id: "1", moved: 2, waiting: 3, problem: "" },
      { endpoint: "h:2", id: "2", moved: 0, waiting: 0, problem: "it did not respond" },
    ],
  });
  expect(asked.filter(({ method }) => method === "BalanceLeaders")).toMatchObject([{ endpoint: "h:1" }]);
});
