import { expect, test } from "vitest";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { WatchEvent_Kind } from "../../src/gen/raftnode/kv_pb.js";
import { simulateTimeInEachTest } from "./surroundings.js";

simulateTimeInEachTest();

import { ENTRY, type Kv, nodeWith, run } from "./scripted-node.js";

const REVISIONS = { createRevision: "11", modRevision: "12", version: "13", leaseId: "14" };
const SHOWN = { key: "k", value: "dg==", text: "v", ...REVISIONS };
const EMPTY = new Uint8Array();
const OTHER = { ...ENTRY, key: "l", value: Uint8Array.of(255) };
const MEMBERS = [
  { id: "1", address: "h:1", learner: false },
  { id: "12", address: "h:12", learner: true },
];

interface Expected {
  /** Default 0. */
  readonly status?: number;
  readonly text: readonly string[];
  /** Whether the text goes to standard error instead of standard output. */
  readonly isNote?: boolean;
  readonly json: readonly object[];
}

const CASES: readonly (readonly [line: string, responses: Kv, messages: Expected])[] = [
  [
    "put k v",
    { set: () => ({ revision: 21n, modRevision: 22n }) },
    { text: ["k: written at revision 21"], json: [{ key: "k", revision: "21" }] },
  ],
  [
    "put k v --if-mod-revision 5",
    { set: () => ({ revision: 21n, refused: true, modRevision: 22n }) },
    {
      status: ExitStatus.refused,
      isNote: true,
      text: ["k: not written: it was last written at revision 22"],
      json: [{ key: "k", refused: true, revision: "21", modRevision: "22" }],
    },
  ],
  [
    "put k v --if-mod-revision 6",
    { set: () => ({ revision: 21n, refused: true, modRevision: 0n }) },
    {
      status: ExitStatus.refused,
      isNote: true,
      text: ["k: not written: it does not exist"],
      json: [{ key: "k", refused: true, revision: "21", modRevision: "0" }],
    },
  ],
  [
    "get k",
    { get: () => ({ found: true, revision: 21n, ...ENTRY }) },
    { text: ["v"], json: [{ found: true, ...SHOWN }] },
  ],
  [
    "get 'a\nb'",
    { get: () => ({ revision: 21n }) },
    {
      status: ExitStatus.notFound,
      isNote: true,
      text: ["a\\u000ab: no such key"],
      json: [{ key: "a\nb", found: false }],
    },
  ],
  [
    "delete 'a\nb'",
    { delete: () => ({ revision: 21n }) },
    {
      status: ExitStatus.notFound,
      isNote: true,
      text: ["a\\u000ab: no such key"],
      json: [{ key: "a\nb", deleted: false, revision: "21" }],
    },
  ],
  [
    "get none",
    { get: () => ({ revision: 21n }) },
    {
      status: ExitStatus.notFound,
      isNote: true,
      text: ["none: no such key"],
      json: [{ key: "none", found: false }],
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
      status: ExitStatus.notFound,
      isNote: true,
      text: ["none: no such key"],
      json: [{ key: "none", deleted: false, revision: "21" }],
    },
  ],
  [
    "delete k --if-mod-revision 5",
    { delete: () => ({ refused: true, revision: 21n }) },
    {
      status: ExitStatus.refused,
      isNote: true,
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
      status: ExitStatus.notFound,
      isNote: true,
      text: ["no such keys"],
      json: [{ prefix: "none", deleted: 0, revision: "21" }],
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
      status: ExitStatus.refused,
      isNote: true,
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
        "every condition held; revision 21",
        "a: written",
        "b: no such key",
        "k\tv",
        "k\tv",
        "l\t0xff",
        "and more",
        "4 deleted",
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
          succeeded: true,
          revision: "21",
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
        "id  address  role",
        " 1  h:1      voter",
        "12  h:12     learner",
        "",
        "A membership change is in progress.",
      ],
      json: [{ members: MEMBERS, index: "31", joint: true }],
    },
  ],
];

test.each(CASES)("%s", async (line, responses, { status = ExitStatus.ok, text, isNote, json }) => {
  const node = nodeWith(responses);
  const printed = await run(line, node);
  const expected = isNote ? { lines: [], notes: text.join("\n") } : { lines: text, notes: "" };
  expect(printed).toMatchObject({ status, ...expected });
  const asJson = await run(line, node, "--json");
  expect(asJson).toMatchObject({ status, notes: "" });
  expect(asJson.lines.map((each): unknown => JSON.parse(each))).toEqual(json);
});
