// How commands print tables, and output that arrives in pages or as a stream.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { OutputClosed } from "../../src/cli/output.js";
import { runProgram } from "../../src/cli/program.js";
import { RaftAdminService } from "../../src/gen/raftnode/admin_pb.js";
import { WatchEvent_Kind } from "../../src/gen/raftnode/kv_pb.js";
import { type MetricsResponseSchema, RaftMetricsService, Role } from "../../src/gen/raftnode/metrics_pb.js";
import { inTime } from "../support/simulated-time.js";
import { callInMemory } from "./called-nodes.js";
import { simulateTimeInEachTest } from "./surroundings.js";

simulateTimeInEachTest();

import { ENTRY, type Kv, nodeWith, run, SINGLE_GROUP } from "./scripted-node.js";

const METRICS: MessageInitShape<typeof MetricsResponseSchema> = {
  ...SINGLE_GROUP,
  id: 7n,
  clusterId: "c",
  role: Role.FOLLOWER,
  term: 21n,
  leaderId: 8n,
  version: "1.2.3",
  firstIndex: 31n,
  lastIndex: 36n,
  commit: 35n,
  applied: 34n,
  snapshotIndex: 32n,
  membership: { members: [{ id: 7n, address: "h:1" }] },
  peers: [{ id: 8n, matched: 33n, nextIndex: 37n, state: "Replicate", recentActive: true }],
};

test("status prints each metric in its column, and the leader only if known", async () => {
  let leaderId = 8n;
  let role = Role.FOLLOWER;
  const node = createRouterTransport(({ service }) => {
    service(RaftMetricsService, { metrics: () => ({ ...METRICS, leaderId, role }) });
  });
  const rowOf = async () => {
    const [heading = "", row = ""] = (await run("status", node)).lines.map((line) => line.trim());
    const cells = row.split(/ {2,}/);
    return Object.fromEntries(heading.split(/ {2,}/).map((name, at) => [name, cells[at]]));
  };
  const known = {
    endpoint: "h:1",
    id: "7",
    role: "follower",
    term: "21",
    leader: "8",
    first: "31",
    last: "36",
    commit: "35",
    applied: "34",
    snapshot: "32",
    version: "1.2.3",
  };
  expect(await rowOf()).toEqual(known);
  const { lines } = await run("status", node, "--json");
  expect(lines.map((line): unknown => JSON.parse(line))).toMatchObject([
    {
      endpoint: "h:1",
      id: "7",
      role: "follower",
      term: "21",
      leaderId: "8",
      firstIndex: "31",
      lastIndex: "36",
      commit: "35",
      applied: "34",
      snapshotIndex: "32",
      members: [{ id: "7", address: "h:1", learner: false }],
      peers: [{ id: "8", matched: "33", nextIndex: "37", state: "Replicate", recentActive: true }],
    },
  ]);
  leaderId = 0n;
  expect(await rowOf()).toEqual({ ...known, leader: "none" });
  const others = [
    [Role.LEADER, "leader"],
    [Role.CANDIDATE, "candidate"],
    [Role.PRE_CANDIDATE, "pre-candidate"],
    [Role.LEARNER, "learner"],
    [Role.UNSPECIFIED, "unknown"],
  ] as const;
  for (const [other, name] of others) {
    role = other;
    expect(await rowOf()).toMatchObject({ role: name });
  }
});

test("compact and snapshot take run on one node at a time and print a row for each", async () => {
  let fileKept = true;
  const node = createRouterTransport(({ service }) => {
    service(RaftMetricsService, { metrics: () => METRICS });
    service(RaftAdminService, {
      compact: () => ({ firstIndex: 41n, fileBytes: 43n, freeBytes: 42n, fileKept }),
      takeSnapshot: () => ({ snapshot: { index: 52n, term: 51n, sizeBytes: 53n } }),
    });
  });
  const both = ["-e", "h:1,h:2"];
  const compacted = await run("compact --file", node, ...both);
  expect(compacted.asked.map(({ endpoint, method }) => `${endpoint} ${method}`)).toEqual([
    "h:1 Processes",
    "h:2 Processes",
    "h:1 Metrics",
    "h:2 Metrics",
    "h:1 Metrics",
    "h:1 Compact",
    "h:2 Metrics",
    "h:2 Compact",
  ]);
  expect(compacted.lines.slice(0, 3)).toEqual([
    "endpoint  first index  file bytes  free bytes",
    "h:1                41          43          42",
    "h:2                41          43          42",
  ]);
  const kept = expect.stringMatching(/^h:\d: the log file was not rewritten.*Windows/);
  expect(compacted.lines.slice(3)).toEqual(["", kept, kept]);
  fileKept = false;
  expect((await run("compact --file", node, ...both)).lines).toEqual(compacted.lines.slice(0, 3));
  const taken = await run("snapshot take", node, ...both);
  expect(taken.lines).toEqual([
    "endpoint  index  term  bytes",
    "h:1          52    51     53",
    "h:2          52    51     53",
  ]);
  const { lines } = await run("snapshot take", node, "--json");
  expect(lines.map((line): unknown => JSON.parse(line))).toEqual([
    { endpoint: "h:1", index: "52", term: "51", sizeBytes: "53" },
  ]);
});

test("watch --count counts changes across responses and stops at the last one", async () => {
  const sizes = [2, 1, 3];
  const watch: Kv["watch"] = async function* (_, { signal }) {
    yield { revision: 9n };
    let revision = 10n;
    for (const size of sizes) {
      const events = Array.from({ length: size }, (_, nth) => ({
        kind: nth === 1 ? WatchEvent_Kind.DELETE : WatchEvent_Kind.SET,
        entry: { key: `${revision}/${nth}`, modRevision: revision },
      }));
      yield { revision, events };
      revision += 1n;
    }
    // The stream stays open without further events.
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
  };
  const all = sizes.flatMap((size, at) => Array.from({ length: size }, (_, nth) => `${10 + at}/${nth}`));
  for (const count of all.keys()) {
    const { status, lines, notes } = await run(
      `watch --count ${count + 1}`,
      nodeWith({ watch, range: () => ({}) }),
    );
    expect([status, notes]).toEqual([ExitStatus.ok, "watching since revision 9"]);
    expect(lines.map((line) => line.split("\t")[2])).toEqual(all.slice(0, count + 1));
  }
});

test("range fetches only the pages it needs, and stops when the output is closed", async () => {
  const total = 3_500;
  let pages = 0;
  const range: Kv["range"] = ({ limit, pageToken }) => {
    pages += 1;
    const from = Number(Buffer.from(pageToken).toString());
    const end = Math.min(from + limit, total);
    const entries = Array.from({ length: end - from }, (_, nth) => ({ key: `k${from + nth}` }));
    return { revision: 9n, entries, ...(end < total && { nextPageToken: Buffer.from(`${end}`) }) };
  };
  for (const [limit, expected] of [
    [999, 1],
    [1_000, 1],
    [1_001, 2],
    [3_500, 4],
    [9_000, 4],
  ] as const) {
    pages = 0;
    const { lines } = await run(`range --keys-only --limit ${limit}`, nodeWith({ range }));
    expect([lines.length, lines.at(-1), pages]).toEqual([
      Math.min(limit, total),
      `k${Math.min(limit, total) - 1}`,
      expected,
    ]);
  }
  pages = 0;
  callInMemory(() => nodeWith({ range }));
  const lines: string[] = [];
  const status = await inTime(
    runProgram(["range", "-e", "h:1"], {
      line: (text) => void lines.push(text),
      bytes: () => {},
      note: () => {},
      drained: () => Promise.reject(new OutputClosed()),
    }),
  );
  expect([status, lines.length, pages]).toEqual([ExitStatus.ok, 1_000, 1]);
});

test("watch respects backpressure from its output and exits when it is closed", async () => {
  const watch: Kv["watch"] = async function* () {
    for (let revision = 1n; revision < 10n; revision += 1n) {
      yield { revision, events: [{ kind: WatchEvent_Kind.SET, entry: ENTRY }] };
    }
  };
  callInMemory(() => nodeWith({ watch, range: () => ({}) }));
  const lines: string[] = [];
  const status = await inTime(
    runProgram(["watch", "--count", "9", "-e", "h:1"], {
      line: (text) => void lines.push(text),
      bytes: () => {},
      note: () => {},
      drained: () => (lines.length < 3 ? Promise.resolve() : Promise.reject(new OutputClosed())),
    }),
  );
  expect([status, lines.length]).toEqual([ExitStatus.ok, 3]);
});
