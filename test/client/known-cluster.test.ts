// Which cluster a client moves on to when its endpoints reject it.

import { create } from "@bufbuild/protobuf";
import { expect, test, vi } from "vitest";
import { type KnownCluster, successorOf } from "../../src/client/known-cluster.js";
import { NodeIdentitySchema } from "../../src/gen/service_pb.js";
import { EXPECTED_CLUSTER_HEADER } from "../../src/util/folder-records.js";
import { endOf, inOrder, scriptedClient } from "./scripted-nodes.js";

/** @param addresses one letter each */
function cluster(folder: string, clusterId: string, addresses: string, restoredFrom?: string): KnownCluster {
  const identity = create(NodeIdentitySchema, { folders: `1;1=${folder.repeat(16)}.2`, restoredFrom });
  return { clusterId, identity, index: 1n, addresses: [...addresses] };
}

const OWN = cluster("0", "shop", "abc", "older");

test.each<[string, KnownCluster, string, string, boolean]>([
  ["a twin at one address, while its own is down", cluster("1", "shop", "a"), "a", "", false],
  ["a twin at most addresses, while its own responds", cluster("1", "shop", "ab"), "ab", "c", false],
  ["a stranger at all addresses", cluster("1", "mail", "abc"), "abc", "", false],
  ["a cluster that was restored from a stranger", cluster("1", "mail-2", "abc", "mail"), "abc", "", false],
  ["a restored copy with addresses of its own", cluster("1", "test", "xyz", "shop"), "a", "", false],
  ["a restored cluster, while its own responds", cluster("1", "shop-2", "a", "shop"), "a", "c", false],
  ["a rehearsal at one address, while its own is down", cluster("1", "test", "a"), "a", "", false],
  ["a twin with other members behind all its names", cluster("1", "shop", "xyz"), "abc", "", false],
  ["a single node that was restored under a new id", cluster("1", "shop-2", "a", "shop"), "a", "", true],
  ["a cluster that was rebuilt under its id", cluster("1", "shop", "abc"), "ab", "", true],
  ["a restored cluster with fewer nodes", cluster("1", "shop-2", "ab", "shop"), "ab", "", true],
  ["a single node that was restored under its id", cluster("1", "shop", "a", "shop"), "a", "", true],
  ["a restored cluster behind the same names", cluster("1", "shop-2", "xyz", "shop"), "abc", "", true],
  ["a second restore of the same backup", cluster("1", "shop-2", "abc", "older"), "ab", "", true],
])("given %s, a client decides whether to move on", (_, other, otherAt, ownAt, movesOn) => {
  const at = (endpoints: string, found: KnownCluster) => [...endpoints].map((each) => [each, found] as const);
  const found = new Map([...at(otherAt, other), ...at(ownAt, OWN)]);
  expect(successorOf(OWN, found, ["a", "b", "c"])).toBe(movesOn ? other : undefined);
});

test.each<[string, string, KnownCluster, boolean]>([
  ["one member's address rejects a twin", "a", cluster("1", "shop", "a"), false],
  ["a load balancer rejects a twin", "l", cluster("1", "shop", "xyz"), false],
  ["a load balancer rejects a smaller twin", "l", cluster("1", "shop", "a"), false],
  ["a load balancer accepts a rebuilt cluster", "l", cluster("1", "shop", "abc"), true],
  ["a load balancer accepts a restored cluster", "l", cluster("1", "shop-2", "x", "shop"), true],
])("a client that was given only %s there", (_, endpoint, other, movesOn) => {
  expect(successorOf(OWN, new Map([[endpoint, other]]), [endpoint])).toBe(movesOn ? other : undefined);
});

test("a client still names its cluster's folders after a node of an earlier version has responded", async () => {
  const folders = OWN.identity?.folders ?? "";
  const older = { clusterId: "shop", membership: { members: [{ address: "a:1" }] } };
  const { client, callsOf } = scriptedClient(inOrder("Members", { ...older, identity: { folders } }, older));
  for (const key of ["first", "second", "third"]) {
    await endOf(client.get(key));
    await vi.advanceTimersByTimeAsync(3_600_000);
  }
  expect(callsOf("Members")).toHaveLength(3);
  expect(callsOf("Get").at(-1)?.headers.get(EXPECTED_CLUSTER_HEADER)).toBe(`${folders} shop`);
});
