// How commands print the cluster's responses, as text and as JSON. All numbers differ, so that a mix-up shows.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { createRouterTransport, type ServiceImpl, type Transport } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { OutputClosed } from "../../src/cli/output.js";
import { runProgram } from "../../src/cli/program.js";
import { Auth } from "../../src/gen/etcd/rpc_pb.js";
import {
  KvService,
  type MetricsResponseSchema,
  RaftAdminService,
  RaftMetricsService,
  Role,
  WatchEvent_Kind,
} from "../../src/gen/service_pb.js";
import { inTime, SIMULATED_TIMERS } from "../support/simulated-time.js";
import { callInMemory } from "./called-nodes.js";
import { runInProcess } from "./recorded-output.js";

beforeEach(() => {
  vi.useFakeTimers(SIMULATED_TIMERS);
});
afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

type Kv = Partial<ServiceImpl<typeof KvService>>;

const MEMBERSHIP = {
  members: [
    { id: 1n, address: "h:1" },
    { id: 12n, address: "h:12", learner: true },
  ],
  index: 31n,
};

function nodeWith(answers: Kv): Transport {
  return createRouterTransport((router) => {
    router.service(KvService, { exists: () => ({ exists: true }), ...answers });
    router.service(Auth, { authenticate: ({ name, password }) => ({ token: `${name}.${password.length}` }) });
    router.service(RaftMetricsService, { members: () => ({ membership: MEMBERSHIP }) });
    router.service(RaftAdminService, {
      transferLeader: () => ({ leaderId: 3n }),
      promoteLearner: () => ({ membership: { ...MEMBERSHIP, joint: true } }),
    });
  });
}

async function run(line: string, node: Transport, ...options: readonly string[]) {
  const asked = callInMemory(() => node);
  const words = line.match(/'[^']*'|\S+/g) ?? [];
  const args = words.map((word) => word.replaceAll("'", ""));
  const told = await inTime(runInProcess(...args, "-e", "h:1", ...options));
  // Clients discover the members on their own.
  return { ...told, asked: asked.filter(({ method }) => method !== "Members") };
}

const ENTRY = {
  ...{ key: "k", value: Buffer.from("v"), createRevision: 11n, modRevision: 12n, version: 13n, leaseId: 14n },
};
const REVISIONS = { createRevision: "11", modRevision: "12", version: "13", leaseId: "14" };
const SHOWN = { key: "k", value: "dg==", text: "v", ...REVISIONS };
const EMPTY = new Uint8Array();
const OTHER = { ...ENTRY, key: "l", value: Uint8Array.of(255) };
const MEMBERS = [
  { id: "1", address: "h:1", learner: false },
  { id: "12", address: "h:12", learner: true },
];

interface Said {
  /** Default 0. */
  readonly status?: number;
  readonly text: readonly string[];
  /** Whether the text goes to standard error instead of standard output. */
  readonly isNote?: boolean;
  readonly json: readonly object[];
}

const CASES: readonly (readonly [line: string, answers: Kv, said: Said])[] = [
  [
    "put k v",
    { set: () => ({ revision: 21n, modRevision: 22n }) },
    { text: ["k: written at revision 21"], json: [{ key: "k", revision: "21" }] },
  ],
  [
    "put k v --if-mod-revision 5",
    { set: () => ({ revision: 21n, refused: true, modRevision: 22n }) },
    {
      ...{ status: ExitStatus.refused, isNote: true },
      text: ["k: not written: it was last written at revision 22"],
      json: [{ key: "k", refused: true, revision: "21", modRevision: "22" }],
    },
  ],
  [
    "put k v --if-mod-revision 6",
    { set: () => ({ revision: 21n, refused: true, modRevision: 0n }) },
    {
      ...{ status: ExitStatus.refused, isNote: true, text: ["k: not written: it does not exist"] },
      json: [{ key: "k", refused: true, revision: "21", modRevision: "0" }],
    },
  ],
  [
    "get k",
    { get: () => ({ found: true, revision: 21n, ...ENTRY }) },
    { text: ["v"], json: [{ found: true, ...SHOWN }] },
  ],
  [
    "get none",
    { get: () => ({ revision: 21n }) },
    {
      ...{ status: ExitStatus.notFound, isNote: true },
      ...{ text: ["none: no such key"], json: [{ key: "none", found: false }] },
    },
  ],
  [
    "exists k",
    { exists: () => ({ exists: false, revision: 21n }) },
    { status: ExitStatus.notFound, text: ["false"], json: [{ key: "k", exists: false }] },
  ],
  ["exists l", {}, { text: ["true"], json: [{ key: "l", exists: true }] }],
  [
    "delete k",
    { delete: () => ({ deleted: true, revision: 21n }) },
    { text: ["k: deleted at revision 21"], json: [{ key: "k", deleted: true, revision: "21" }] },
  ],
  [
    "delete none",
    { delete: () => ({ revision: 21n }) },
    {
      ...{ status: ExitStatus.notFound, isNote: true },
      ...{ text: ["none: no such key"], json: [{ key: "none", deleted: false, revision: "21" }] },
    },
  ],
  [
    "delete k --if-mod-revision 5",
    { delete: () => ({ refused: true, revision: 21n }) },
    {
      ...{ status: ExitStatus.refused, isNote: true },
      text: ["k: not deleted: it was not last written at revision 5"],
      json: [{ key: "k", deleted: false, revision: "21", refused: true }],
    },
  ],
  [
    "delete --prefix k",
    { deleteRange: () => ({ deleted: 1n, revision: 21n }) },
    { text: ["1 key deleted at revision 21"], json: [{ prefix: "k", deleted: 1, revision: "21" }] },
  ],
  [
    "delete --prefix none",
    { deleteRange: () => ({ revision: 21n }) },
    {
      ...{ status: ExitStatus.notFound, isNote: true },
      ...{ text: ["no such keys"], json: [{ prefix: "none", deleted: 0, revision: "21" }] },
    },
  ],
  [
    "delete --from k --to l",
    { deleteRange: () => ({ deleted: 3n, revision: 21n }) },
    {
      text: ["3 keys deleted at revision 21"],
      json: [{ start: "k", end: "l", deleted: 3, revision: "21" }],
    },
  ],
  [
    "delete --prefix k --if-unchanged-since 5",
    { deleteRange: () => ({ refused: true, revision: 21n }) },
    {
      ...{ status: ExitStatus.refused, isNote: true },
      text: ["nothing deleted: a key was written after revision 5"],
      json: [{ prefix: "k", deleted: 0, revision: "21", refused: true }],
    },
  ],
  [
    "range",
    { range: () => ({ revision: 21n, entries: [ENTRY, OTHER] }) },
    { text: ["k\tv", "l\t0xff"], json: [SHOWN, { key: "l", value: "/w==", ...REVISIONS }] },
  ],
  [
    "range --keys-only",
    { range: () => ({ revision: 21n, entries: [ENTRY, OTHER] }) },
    {
      text: ["k", "l"],
      json: [
        { key: "k", ...REVISIONS },
        { key: "l", ...REVISIONS },
      ],
    },
  ],
  [
    "txn --then 'put a x' --then 'get b' --then 'get c' --then 'range k' --then 'delete-prefix d' --else 'get e'",
    {
      txn: () => ({
        succeeded: true,
        revision: 21n,
        results: [
          { result: { case: "set", value: { existed: true } } },
          { result: { case: "get", value: {} } },
          { result: { case: "get", value: { entry: ENTRY } } },
          { result: { case: "range", value: { entries: [ENTRY, OTHER], more: true } } },
          { result: { case: "deleteRange", value: { deleted: 4n } } },
        ],
      }),
    },
    {
      text: [
        ...["every condition held; revision 21", "a: written", "b: no such key", "k\tv"],
        ...["k\tv", "l\t0xff", "and more", "4 deleted"],
      ],
      json: [
        {
          succeeded: true,
          revision: "21",
          results: [
            { kind: "set", existed: true },
            { kind: "get", entry: null },
            { kind: "get", entry: SHOWN },
            { kind: "range", entries: [SHOWN, { key: "l", value: "/w==", ...REVISIONS }], more: true },
            { kind: "deleteRange", deleted: 4 },
          ],
        },
      ],
    },
  ],
  [
    "txn --if 'a exists' --then 'delete b' --then 'put c x' --else 'put d x' --else 'delete e'",
    {
      txn: () => ({
        revision: 21n,
        results: [
          { result: { case: "set", value: { existed: false } } },
          { result: { case: "delete", value: { deleted: true } } },
        ],
      }),
    },
    {
      status: ExitStatus.refused,
      text: ["not every condition held; revision 21", "d: written", "e: deleted"],
      json: [
        {
          succeeded: false,
          revision: "21",
          results: [
            { kind: "set", existed: false },
            { kind: "delete", deleted: true },
          ],
        },
      ],
    },
  ],
  [
    "txn --then 'range k' --then 'delete b'",
    {
      txn: () => ({
        succeeded: true,
        revision: 21n,
        results: [
          { result: { case: "range", value: { entries: [ENTRY], more: false } } },
          { result: { case: "delete", value: { deleted: false } } },
        ],
      }),
    },
    {
      text: ["every condition held; revision 21", "k\tv", "b: no such key"],
      json: [
        {
          ...{ succeeded: true, revision: "21" },
          results: [
            { kind: "range", entries: [SHOWN], more: false },
            { kind: "delete", deleted: false },
          ],
        },
      ],
    },
  ],
  [
    "watch --previous --count 2",
    {
      range: () => ({}),
      watch: async function* () {
        const events = [
          {
            kind: WatchEvent_Kind.SET,
            entry: { ...ENTRY, key: "a\tb" },
            previous: { ...ENTRY, value: EMPTY },
          },
          { kind: WatchEvent_Kind.DELETE, entry: { key: "k", modRevision: 21n }, previous: ENTRY },
        ];
        yield { revision: 21n, events };
      },
    },
    {
      text: ['12\tset\t"a\\tb"\tv\tbefore: ', "21\tdelete\tk\tbefore: v"],
      json: [
        { kind: "set", ...SHOWN, key: "a\tb", previous: { ...SHOWN, value: "", text: "" } },
        { kind: "delete", key: "k", modRevision: "21", previous: SHOWN },
      ],
    },
  ],
  [
    "watch --previous --count 3",
    {
      range: () => ({}),
      watch: async function* () {
        const events = [
          { kind: WatchEvent_Kind.SET, entry: OTHER, previous: ENTRY },
          { kind: WatchEvent_Kind.SET, entry: ENTRY, previousOmitted: true },
          { kind: WatchEvent_Kind.DELETE, entry: { key: "a\nb", modRevision: 21n }, previousOmitted: true },
        ];
        yield { revision: 21n, events };
      },
    },
    {
      text: [
        "12\tset\tl\t0xff\tbefore: v",
        "12\tset\tk\tv\tbefore: omitted, because too much data was replaced at once",
        '21\tdelete\t"a\\nb"\tbefore: omitted, because too much data was replaced at once',
      ],
      json: [
        { kind: "set", key: "l", value: "/w==", ...REVISIONS, previous: SHOWN },
        { kind: "set", ...SHOWN, previousOmitted: true },
        { kind: "delete", key: "a\nb", modRevision: "21", previousOmitted: true },
      ],
    },
  ],
  [
    "lease list",
    {
      leases: () => ({
        leases: [
          { leaseId: 5n, ttlMs: 9_000, remainingMs: 800, keys: 7 },
          { leaseId: 16n, ttlMs: 2_000, remainingMs: 1_000, keys: 0 },
        ],
      }),
    },
    {
      text: ["id  ttl ms  left ms  keys", " 5    9000      800     7", "16    2000     1000     0"],
      json: [
        { id: "5", ttlMs: 9_000, remainingMs: 800, keys: 7 },
        { id: "16", ttlMs: 2_000, remainingMs: 1_000, keys: 0 },
      ],
    },
  ],
  [
    "lease grant --ttl-ms 7000",
    { grantLease: () => ({ leaseId: 5n, revision: 21n }) },
    { text: ["5"], json: [{ id: "5", ttlMs: 7_000 }] },
  ],
  [
    "lease keep 5 --once",
    { keepLease: () => ({ ttlMs: 7_000 }) },
    { text: ["lease 5: renewed for 7000 ms"], json: [{ id: "5", ttlMs: 7_000 }] },
  ],
  [
    "lease revoke 5",
    { revokeLease: () => ({ revoked: true, revision: 21n }) },
    { text: ["lease 5: revoked"], json: [{ id: "5", revoked: true }] },
  ],
  [
    "lease revoke 6",
    { revokeLease: () => ({ revision: 21n }) },
    {
      status: ExitStatus.notFound,
      isNote: true,
      text: ["lease 6: no such lease"],
      json: [{ id: "6", revoked: false }],
    },
  ],
  [
    "token login me --password-file tsconfig.json",
    {},
    {
      text: [expect.stringMatching(/^me\.\d+$/)],
      json: [{ user: "me", token: expect.stringMatching(/^me/) }],
    },
  ],
  ["leader transfer", {}, { text: ["node 3 leads"], json: [{ leaderId: "3" }] }],
  [
    "member list",
    {},
    {
      text: ["id  address  role", " 1  h:1      voter", "12  h:12     learner"],
      json: [{ members: MEMBERS, index: "31", joint: false }],
    },
  ],
  [
    "member promote 12",
    {},
    {
      text: [
        ...["id  address  role", " 1  h:1      voter", "12  h:12     learner"],
        ...["", "A membership change is in progress."],
      ],
      json: [{ members: MEMBERS, index: "31", joint: true }],
    },
  ],
];

test.each(CASES)("%s", async (line, answers, { status = ExitStatus.ok, text, isNote, json }) => {
  const node = nodeWith(answers);
  const told = await run(line, node);
  const expected = isNote ? { lines: [], notes: text.join("\n") } : { lines: text, notes: "" };
  expect(told).toMatchObject({ status, ...expected });
  const asJson = await run(line, node, "--json");
  expect(asJson).toMatchObject({ status, notes: "" });
  expect(asJson.lines.map((each): unknown => JSON.parse(each))).toEqual(json);
});

const METRICS: MessageInitShape<typeof MetricsResponseSchema> = {
  ...{ id: 7n, clusterId: "c", role: Role.FOLLOWER, term: 21n, leaderId: 8n, version: "1.2.3" },
  ...{ firstIndex: 31n, lastIndex: 36n, commit: 35n, applied: 34n, snapshotIndex: 32n },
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
    ...{ endpoint: "h:1", id: "7", role: "follower", term: "21", leader: "8", first: "31", last: "36" },
    ...{ commit: "35", applied: "34", snapshot: "32", version: "1.2.3" },
  };
  expect(await rowOf()).toEqual(known);
  const { lines } = await run("status", node, "--json");
  expect(lines.map((line): unknown => JSON.parse(line))).toMatchObject([
    {
      ...{ endpoint: "h:1", id: "7", role: "follower", term: "21", leaderId: "8" },
      ...{ firstIndex: "31", lastIndex: "36", commit: "35", applied: "34", snapshotIndex: "32" },
      members: [{ id: "7", address: "h:1", learner: false }],
      peers: [{ id: "8", matched: "33", nextIndex: "37", state: "Replicate", recentActive: true }],
    },
  ]);
  leaderId = 0n;
  expect(await rowOf()).toEqual({ ...known, leader: "none" });
  const others = [
    ...([
      [Role.LEADER, "leader"],
      [Role.CANDIDATE, "candidate"],
      [Role.PRE_CANDIDATE, "pre-candidate"],
    ] as const),
    ...([
      [Role.LEARNER, "learner"],
      [Role.UNSPECIFIED, "unknown"],
    ] as const),
  ];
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
    ...["h:1 Metrics", "h:1 Compact", "h:2 Metrics", "h:2 Compact"],
  ]);
  expect(compacted.lines.slice(0, 3)).toEqual([
    "endpoint  first index  file bytes  free bytes",
    "h:1                41          43          42",
    "h:2                41          43          42",
  ]);
  const kept = expect.stringMatching(/^h:\d: the log file was not rewritten/);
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
      ...[Math.min(limit, total), `k${Math.min(limit, total) - 1}`, expected],
    ]);
  }
  pages = 0;
  callInMemory(() => nodeWith({ range }));
  const lines: string[] = [];
  const status = await inTime(
    runProgram(["range", "-e", "h:1"], {
      ...{ line: (text) => void lines.push(text), bytes: () => {}, note: () => {} },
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
      ...{ line: (text) => void lines.push(text), bytes: () => {}, note: () => {} },
      drained: () => (lines.length < 3 ? Promise.resolve() : Promise.reject(new OutputClosed())),
    }),
  );
  expect([status, lines.length]).toEqual([ExitStatus.ok, 3]);
});
