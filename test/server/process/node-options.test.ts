// Options for a process, its groups and their members: the accepted forms, the error messages, and the advertised address.

import { hostname } from "node:os";
import { expect, test } from "vitest";
import { invalid } from "../../../src/raft/runtime/errors.js";
import { readAddressList } from "../../../src/server/process/address-list.js";
import { addressesOf, advertisedAddress } from "../../../src/server/process/addresses.js";
import {
  checkGroupOptions,
  checkHostOptions,
  checkMembers,
  checkNodeOptions,
  readGroupId,
  readId,
  readMembers,
} from "../../../src/server/process/node-options.js";

const HOST = { id: 1, clusterId: "c", dataDir: "d", listen: "127.0.0.1:7001" };
const GROUP = { stateMachine: () => undefined };
const MOST = 2n ** 64n - 1n;

const addressOf = (id: number) => `10.0.0.${id}:7001`;
const members = (count: number, first = 1) =>
  Array.from({ length: count }, (_, at) => ({ id: first + at, address: addressOf(first + at) }));

/** The validation function for each kind of options. */
const CHECKS = {
  host: (change: object) => checkHostOptions({ ...HOST, ...change }),
  group: (change: object) => checkGroupOptions({ ...GROUP, ...change }),
  members: ({ given }: { readonly given?: unknown }) =>
    checkMembers(1n, readMembers(given, invalid), invalid),
  addresses: (change: object) =>
    readAddressList({ addresses: ["H:1", "h:2"], advertise: "h:1", ...change }, invalid),
} as const;

const MISTAKES: readonly (readonly [kind: keyof typeof CHECKS, change: object, message: string])[] = [
  ["host", { id: MOST + 1n }, `id must be ${MOST} or lower, got ${MOST + 1n}`],
  ["host", { id: 2 ** 53 }, "id must be an integer"],
  ["host", { id: -1n }, "id must be 1 or higher, got -1"],
  ["host", { clusterId: "" }, 'clusterId must be a name that all nodes of the cluster share, got ""'],
  ["host", { dataDir: 7 }, "dataDir must be a folder that only this node uses, as in ./data/1, got 7"],
  ["host", { clients: "2379" }, 'clients "2379" has no port'],
  ["host", { http: "h:" }, 'http "h:" has no port between'],
  ["host", { listen: { host: "a b", port: 1 } }, 'listen "a b:1" has no valid host'],
  ["host", { advertise: "h" }, 'advertise "h" has no port'],
  ["host", { shutdownGraceMs: -1 }, "shutdownGraceMs must be 0 or more, got -1"],
  ["host", { shutdownGraceMs: Number.NaN }, "shutdownGraceMs must be 0 or more, got NaN"],
  ["host", { transportLimits: { maxMessageBytes: 0 } }, "maxMessageBytes"],
  ["host", { log: { space: { quotaBytes: -1 } } }, "quotaBytes"],
  ["group", { stateMachine: "words" }, "stateMachine must be a function that returns a state machine"],
  ["group", { stateDir: "log" }, "stateDir must not be log, snapshots: the node uses those folders"],
  ["group", { stateDir: "" }, 'stateDir must be the name of a folder for the state machine, got ""'],
  ["group", { forwarding: "perhaps" }, 'forwarding must be forward or refuse, got "perhaps"'],
  [
    "group",
    { callBudget: { defaultDeadlineMs: Number.NaN } },
    "callBudget.defaultDeadlineMs must be greater than 0",
  ],
  ["group", { tickIntervalMs: 0 }, "tickIntervalMs"],
  ["group", { nodeLimits: { maxProposalBytes: 0 } }, "maxProposalBytes"],
  ["group", { compaction: { keepEntries: -1 } }, "keepEntries"],
  ["group", { raft: { electionTick: 1 } }, "electionTick"],
  ["members", { given: [...members(2), { id: 2n, address: "h:1" }] }, "members lists node 2 twice"],
  ["members", { given: members(101) }, "members lists 101 nodes, at most 100 are allowed"],
  ["members", { given: members(2, 2) }, "members lists 2, 3 but not this node, 1"],
  [
    "members",
    { given: [...members(1), { id: 2, address: "h:0" }] },
    'members: address of node 2 "h:0" has port 0',
  ],
  [
    "members",
    { given: [{ id: 1, address: "[::1]:7001" }, ...members(1, 2), { id: 3, address: "[::1]:07001" }] },
    "members gives nodes 1 and 3 the same address [::1]:7001",
  ],
  ["members", { given: "1=h:1" }, "members must be a list of { id, address }, or a Map from id to address"],
  ["members", { given: [null] }, "members must be a list"],
  ["addresses", { addresses: "h:1,h:2" }, "addresses must list the host:port of every node"],
  ["addresses", { addresses: [] }, 'every node, as in ["127.0.0.1:7001"]'],
  ["addresses", { addresses: ["h:1", "", "h:2"] }, 'addresses: "" has no port'],
  ["addresses", { addresses: [""] }, 'addresses: "" has no port'],
  ["addresses", { addresses: ["h:1", "h..:2"] }, '"h..:2" has no valid host'],
  ["addresses", { addresses: ["h:1", "h.:1"] }, "addresses lists h.:1 twice"],
  ["addresses", { addresses: ["h:1", "H:01"] }, "addresses lists H:01 twice"],
  ["addresses", { addresses: members(101).map(({ address }) => address) }, "addresses lists 101 nodes"],
  [
    "addresses",
    { advertise: "h:3" },
    'advertise must be the one of addresses (H:1, h:2) that leads to this node, got "h:3"',
  ],
  ["addresses", { advertise: undefined }, "that leads to this node, got undefined"],
  ["addresses", { members: members(1) }, "addresses and members are alternatives"],
];

test.each(MISTAKES.map(([kind, change, message]) => ({ kind, change, message })))("$message", (mistake) => {
  const { kind, change, message } = mistake;
  expect(() => CHECKS[kind](change)).toThrow(message);
  expect(() => CHECKS[kind]({})).not.toThrow();
});

test.each([
  [" h:1 , h:2", "h:1\n", ["h:1", "h:2"], "h:1"],
  ["h:1,h:2, ", "h:1", ["h:1", "h:2"], "h:1"],
  ["a.example.:1,b.example.:2", "a.example:1", ["a.example.:1", "b.example.:2"], "a.example:1"],
  ["localhost.:1,127.0.0.1.:2", "LocalHost.:1", ["localhost:1", "127.0.0.1:2"], "LocalHost:1"],
])("the list %j is accepted with advertise %j", (list, own, addresses, advertise) => {
  const given = { addresses: list.split(","), advertise: own };
  expect(readAddressList(given, invalid)).toEqual({ addresses, advertise });
});

test("listen defaults to the node's address in members", () => {
  const options = { ...HOST, ...GROUP, listen: undefined, members: members(2) };
  expect(checkNodeOptions({ ...options, id: 2 }).listen).toEqual({ host: "10.0.0.2", port: 7001 });
  expect(checkNodeOptions({ ...options, listen: false }).listen).toBeUndefined();
  expect(() => checkNodeOptions({ ...options, id: 3 })).toThrow("members does not contain node 3");
});

test("ids may use all 64 bits, and only group ids may be 0", () => {
  for (const id of [1, 1n, MOST]) expect(readId(id, "id", invalid)).toBe(BigInt(id));
  expect(() => readId(0, "id", invalid)).toThrow("id must be 1 or higher, got 0");
  for (const id of [0, 0n, MOST]) expect(readGroupId(id, invalid)).toBe(BigInt(id));
  expect(() => checkMembers(1n, readMembers(members(100), invalid), invalid)).not.toThrow();
});

test.each([
  [{ listen: "127.0.0.1:7001" }, "127.0.0.1:7001"],
  [{ listen: "[::1]:7001" }, "[::1]:7001"],
  [{ listen: "0.0.0.0:7001" }, `${hostname()}:7001`],
  [{ listen: "[::]:7001" }, `${hostname()}:7001`],
  [{ listen: "0.0.0.0:7001", advertise: "node-1.example:443" }, "node-1.example:443"],
])("with %o the advertised address is %s", (change, address) => {
  const options = checkHostOptions({ ...HOST, http: "[::1]:80", clients: "10.0.0.1:2379", ...change });
  expect(advertisedAddress(options)).toBe(address);
  const [, host = "", port] = /^(.*):(\d+)$/.exec(address) ?? [];
  expect(addressesOf(options)).toEqual({
    listen: options.listen,
    http: { host: "::1", port: 80 },
    clients: { host: "10.0.0.1", port: 2379 },
    advertise: { host: host.replace(/^\[(.*)\]$/, "$1"), port: Number(port) },
  });
});
