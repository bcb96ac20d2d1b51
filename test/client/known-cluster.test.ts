// Which cluster a client moves on to when its endpoints reject it.

import { create, toJson } from "@bufbuild/protobuf";
import { expect, onTestFinished, test, vi } from "vitest";
import { clusterTransport } from "../../src/client/cluster/node-transport.js";
import { type KnownCluster, type Verdict, verdictOn } from "../../src/client/known-cluster.js";
import { NodeIdentitySchema } from "../../src/gen/raftnode/metrics_pb.js";
import { EXPECTED_CLUSTER_HEADER } from "../../src/rpc/wire/headers.js";
import { PlacementClient } from "../../src/store/client/client.js";
import { endOf, failsWith, scriptedClient } from "./scripted-nodes.js";

/** @param addresses one letter each */
function cluster(
  folder: string,
  clusterId: string,
  addresses: string,
  restoredFrom?: string,
  rehearsal = false,
): KnownCluster {
  const identity = create(NodeIdentitySchema, {
    folders: `1;1=${folder.repeat(16)}.2`,
    restoredFrom,
    rehearsal,
  });
  return { clusterId, identity, index: 1n, addresses: [...addresses] };
}

const OWN = cluster("0", "shop", "abc", "older");

const TWIN = cluster("1", "shop", "xyz");
const STRANGER = cluster("2", "mail", "abc");
const RESTORED = cluster("3", "shop-2", "x", "shop");
const REHEARSAL = cluster("4", "drill", "abc", undefined, true);
const ADDED_TO_REHEARSAL = cluster("4", "drill", "abc");

// The cluster that the client should use is the first one found.
test.each<[string, string, Record<string, KnownCluster>, Verdict["kind"]]>([
  ["its own beside a twin at most endpoints", "abc", { c: OWN, a: TWIN, b: TWIN }, "own"],
  ["its own only at an address that it has learned", "l", { c: OWN, l: TWIN }, "own"],
  ["its own beside a restored cluster", "abc", { c: OWN, a: RESTORED }, "own"],
  ["a twin at one endpoint", "abc", { a: TWIN }, "unreachable"],
  ["a twin at half of its endpoints", "ab", { a: TWIN }, "unreachable"],
  ["a twin only at addresses that it has learned", "l", { a: TWIN, b: TWIN, c: TWIN }, "unreachable"],
  ["a cluster restored from a stranger", "abc", { a: cluster("5", "new", "a", "mail") }, "unreachable"],
  ["a cluster restored from an unknown one", "abc", { a: cluster("5", "new", "a", "") }, "unreachable"],
  ["a node that waits to be added", "a", { a: cluster("5", "shop", "") }, "unreachable"],
  ["a rehearsal at one endpoint", "abc", { a: REHEARSAL }, "unreachable"],
  ["a rehearsal at its only endpoint", "a", { a: REHEARSAL }, "displaced"],
  ["a rehearsal with new members", "a", { a: ADDED_TO_REHEARSAL, b: REHEARSAL }, "displaced"],
  ["a different stranger at each endpoint", "ab", { a: TWIN, b: STRANGER }, "displaced"],
  ["all members of a cluster at half of its endpoints", "abcxyz", { x: TWIN, y: TWIN, z: TWIN }, "other"],
  ["such a cluster beside a stranger", "abcxyz", { x: TWIN, y: TWIN, z: TWIN, a: STRANGER }, "displaced"],
  ["new nodes behind its load balancer", "l", { l: TWIN }, "other"],
  ["a stranger at its only endpoint", "l", { l: STRANGER }, "displaced"],
  ["a cluster restored from a stranger there", "l", { l: cluster("5", "new", "a", "mail") }, "displaced"],
  ["a restored cluster beside most strangers", "abc", { c: RESTORED, a: STRANGER, b: STRANGER }, "restored"],
  ["a restored cluster at one endpoint", "abc", { a: RESTORED, b: TWIN }, "restored"],
  ["a restored cluster at its only endpoint", "l", { l: RESTORED }, "restored"],
  ["a restored cluster at an address that it has learned", "l", { a: RESTORED, l: REHEARSAL }, "restored"],
  ["a second restore of the same backup", "abc", { a: cluster("5", "shop-2", "a", "older") }, "restored"],
])("a client that finds %s decides which cluster to use", (_, configured, found, kind) => {
  const used = kind === "unreachable" || kind === "displaced" ? undefined : Object.values(found)[0];
  expect(verdictOn(OWN, new Map(Object.entries(found).reverse()), [...configured])).toEqual({
    kind,
    cluster: used,
  });
});

test.each<[string, KnownCluster, Verdict["kind"]]>([
  ["its cluster on new nodes", TWIN, "other"],
  ["a stranger", STRANGER, "displaced"],
  ["a cluster restored under another id", RESTORED, "displaced"],
  ["its own folders under another id", { ...OWN, clusterId: "shop-2" }, "displaced"],
])("a pinned client that finds %s at its only endpoint follows only its cluster id", (_, found, kind) => {
  expect(verdictOn(OWN, new Map([["l", found]]), ["l"], "shop").kind).toBe(kind);
});

test.each<[string, KnownCluster, string[]]>([
  ["its cluster on new nodes", TWIN, []],
  ["a restored cluster", RESTORED, ['a client has switched from the cluster "shop" to the cluster "shop-2"']],
  ["its own folders under another id", { ...OWN, clusterId: "new" }, [expect.stringContaining('"new"')]],
])("an unpinned client that switches to %s warns only of another cluster id", async (_, other, warnings) => {
  const warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => warn.mockRestore());
  let current = OWN;
  const { client } = scriptedClient(({ method, headers }) => {
    const { clusterId, identity: { folders, restoredFrom = "" } = expect.fail() } = current;
    if (headers.get(EXPECTED_CLUSTER_HEADER)?.startsWith(folders) === false) return failsWith("otherCluster");
    const membership = { members: [{ address: "a:1" }] };
    return method === "Members" ? { clusterId, identity: { folders, restoredFrom }, membership } : {};
  });
  for (current of [OWN, other, other]) {
    expect(await endOf(client.get("key"))).toBeUndefined();
    await vi.advanceTimersByTimeAsync(3_600_000);
  }
  expect(warn.mock.calls.map(([message]) => message)).toEqual(warnings);
});

test.each<[string, KnownCluster, { clusterId?: string }, boolean]>([
  ["switches to a restored cluster", RESTORED, {}, false],
  ["is pinned to the former cluster", RESTORED, { clusterId: "shop" }, true],
  ["finds a rehearsal", REHEARSAL, {}, true],
  ["finds an unrelated cluster", STRANGER, {}, true],
])("a client that %s asks for a new client only if it stays behind", async (_, other, options, stays) => {
  const warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => warn.mockRestore());
  let current = OWN;
  const { client } = scriptedClient(({ method, headers }) => {
    const { clusterId, identity = expect.fail() } = current;
    const isExpected = headers.get(EXPECTED_CLUSTER_HEADER)?.startsWith(identity.folders) ?? true;
    if (current !== OWN && !isExpected) return failsWith("otherCluster");
    const membership = { members: [{ address: "a:1" }] };
    if (method === "Members")
      return { clusterId, identity: toJson(NodeIdentitySchema, identity), membership };
    return current === OWN ? {} : "silence";
  }, options);
  await endOf(client.get("key"));
  await vi.advanceTimersByTimeAsync(3_600_000);
  current = other;
  const error = await endOf(client.get("key"));
  expect(error).toMatchObject({ reason: "otherCluster" });
  expect(String(error).includes("create a new client")).toBe(stays);
  expect(warn).toHaveBeenCalledTimes(stays ? 0 : 1);
});

test.each([
  ["clusterID", "clusterId"],
  ["cluster_id", "clusterId"],
  ["groupId", "group"],
  ["group_id", "group"],
])("a client refuses the option %s, because its calls would ignore %s", (given, meant) => {
  const options = { endpoints: "127.0.0.1:1", [given]: "7" };
  expect(() => new PlacementClient(options)).toThrow(`no option ${given}: rename it to ${meant}`);
  expect(() => clusterTransport(options)).toThrow(`no option ${given}: rename it to ${meant}`);
});

test.each<[object, string[]]>([
  [{ TOKEN: "secret" }, [expect.stringContaining("did you mean token?")]],
  [{ cluster: "shop", clusterId: "shop" }, []],
  [{ id: 1, dataDir: "data", members: [], logger: {} }, []],
])("a client warns once of an option that looks misspelt, and of no other (%j)", async (extra, warnings) => {
  const warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
  onTestFinished(() => warn.mockRestore());
  const options = { endpoints: "127.0.0.1:1", ...extra };
  await new PlacementClient(options).close();
  clusterTransport(options).close();
  expect(warn.mock.calls.map(([message]) => message)).toEqual(warnings);
});

test.each<[string, (client: PlacementClient) => Promise<unknown>]>([
  ["write", (client) => client.set("key", "value")],
  ["watch", (client) => client.watch({ prefix: "" }).next()],
  ["call to a named node", (client) => client.takeSnapshot("a:1")],
])("the first %s of a pinned client fails at another cluster", async (_, call) => {
  const stranger = { clusterId: "mail", membership: { members: [{ address: "a:1" }] } };
  const { client } = scriptedClient(
    ({ method, headers }) => {
      if (headers.get(EXPECTED_CLUSTER_HEADER)?.includes("shop")) return failsWith("otherCluster");
      return method === "Members" ? stranger : {};
    },
    { clusterId: "shop" },
  );
  expect(await endOf(call(client))).toMatchObject({ reason: "otherCluster", outcome: "notApplied" });
});

test("an empty clusterId is refused, because it would pin nothing", () => {
  const options = { endpoints: "127.0.0.1:1", clusterId: "" };
  expect(() => new PlacementClient(options)).toThrow("clusterId must be");
  expect(() => clusterTransport(options)).toThrow("clusterId must be");
});

test.each<[string, KnownCluster, string, string, object]>([
  ["continues in its store on new nodes", TWIN, "7", "7", { value: { revision: 9n } }],
  ["ends in a store without an id", TWIN, "7", "0", { reason: "compacted" }],
  ["ends if its own store had no id", TWIN, "0", "7", { reason: "compacted" }],
  ["ends if neither store has an id", TWIN, "0", "0", { reason: "compacted" }],
  ["ends at a rehearsal", REHEARSAL, "7", "7", { reason: "otherCluster" }],
])("a watch whose endpoint changes hands %s", async (_, other, ownStore, otherStore, end) => {
  let current = OWN;
  const { client } = scriptedClient(({ method, headers }) => {
    const { folders = "", rehearsal = false } = current.identity ?? {};
    if (headers.get(EXPECTED_CLUSTER_HEADER)?.startsWith(folders) === false) return failsWith("otherCluster");
    if (method === "Members")
      return { identity: { folders, rehearsal }, membership: { members: [{ address: "a:1" }] } };
    return current === OWN ? { revision: "5", storeId: ownStore } : { revision: "9", storeId: otherStore };
  });
  const watch = client.watch({ prefix: "" });
  await endOf(watch.next());
  current = other;
  expect(await endOf(watch.next())).toMatchObject(end);
});

test("a watch ends if its cluster was recovered under a new id", async () => {
  let clusterId = "shop";
  const { client } = scriptedClient(({ method }) =>
    method === "Members" ? {} : { revision: "5", storeId: "7", clusterId },
  );
  const watch = client.watch({ prefix: "" });
  await endOf(watch.next());
  clusterId = "shop-2";
  expect(await endOf(watch.next())).toMatchObject({ reason: "compacted" });
});
