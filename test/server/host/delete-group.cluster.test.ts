// Deleting a group in the whole cluster, with real LMDB and local HTTP/2.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { GroupDeletionSchema } from "../../../src/gen/raftnode/host_pb.js";
import { deletedGroups } from "../../../src/protocol/host-reports.js";
import { mergeDeletions } from "../../../src/server/host/directory/entries.js";
import { GroupDeletions } from "../../../src/server/host/group-deletions.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { byId, createEverywhere, membersOf, start, startHosts, type TestHost } from "./hosts.js";

const idsOn = ({ host }: TestHost) => host.groups().map(({ id }) => id);

test("members that are down delete their replicas later, even if the process that was called has gone", async () => {
  const hosts = await startHosts(3);
  const [first, second, third] = [byId(hosts, 1n), byId(hosts, 2n), byId(hosts, 3n)];
  await createEverywhere(hosts, 7);
  await third.host.close();
  expect(await first.host.deleteGroup(7)).toEqual({ pending: [3n] });
  expect([idsOn(first), idsOn(second)]).toEqual([[], []]);
  await Promise.all([first.host.close(), second.host.close()]);

  const returned = await start(third.at, third.dataDir);
  expect(idsOn(returned)).toEqual([7n]);
  await start(second.at, second.dataDir);
  await expect
    .poll(() => [idsOn(returned), existsSync(join(third.dataDir, "groups", "7"))])
    .toEqual([[], false]);
  await expect(returned.host.createGroup({ id: 7, members: membersOf(hosts) })).rejects.toThrow(
    "was deleted",
  );
  await expect(returned.host.createGroup({ id: 7, replicas: 1 })).rejects.toThrow("was deleted");
  await expect(returned.host.deleteGroup(0)).rejects.toThrow("group 0 cannot be deleted");
});

test("group delete needs the cluster's id, also deletes a replica that is being added, and can be repeated", async () => {
  const hosts = await startHosts(2);
  const [first, second] = [byId(hosts, 1n), byId(hosts, 2n)];
  const group = await first.host.createGroup({ id: 7, members: [first.at] });
  await first.host.createGroup({ id: 8, members: [first.at] });
  await group.write("data");
  const run = (...args: readonly string[]) =>
    runInProcess("group", "delete", ...args, "-e", first.at.address);
  expect(await run("9", "--confirm", "broker")).toMatchObject({
    status: 1,
    notes: "error: there is no group 9",
  });
  expect(await run("7", "--confirm", "other")).toMatchObject({
    status: 2,
    notes: expect.stringMatching(/belong to cluster broker, not other(?!.*--confirm broker)/),
  });
  expect(await run("7")).toMatchObject({
    status: 2,
    notes: expect.stringContaining("on node 1"),
  });
  expect(idsOn(first)).toEqual([7n, 8n]);

  await group.node.addLearner(2n, second.at.address);
  expect((await run("7", "--confirm", "broker")).lines).toEqual([
    "scope: group 7",
    "group 7 is deleted on all nodes",
  ]);
  expect([idsOn(first), idsOn(second)]).toEqual([[8n], []]);
  expect((await run("7", "--confirm", "broker", "--json")).lines).toEqual(['{"group":"7","pending":[]}']);
});

test("group delete says whether a call that has failed may have deleted the group", async () => {
  const { host, at } = byId(await startHosts(1), 1n);
  await host.createGroup({ id: 7, members: [at] });
  const deletion = vi.spyOn(GroupDeletions.prototype, "delete");
  onTestFinished(() => deletion.mockRestore());
  for (const [code, status, says] of [
    [Code.PermissionDenied, 1, /no deletion$/],
    [Code.Internal, 5, /no deletion; the group may be deleted/],
  ] as const) {
    deletion.mockRejectedValue(new ConnectError("no deletion", code));
    const ended = await runInProcess("group", "delete", "7", "--confirm", "broker", "-e", at.address);
    expect([ended.status, ended.notes]).toEqual([status, expect.stringMatching(says)]);
  }
});

test("copies of the deletions merge to the same newest records in any order", () => {
  const recordOf = (group: number, version: number, revoked = false) =>
    create(GroupDeletionSchema, { group: BigInt(group), version: BigInt(version), revoked });
  const many = Array.from({ length: 10_000 }, (_, at) => recordOf(at + 1, at + 1));
  const later = [recordOf(5, 5, true), recordOf(6, 7, true), recordOf(7, 6, true), recordOf(20_000, 20_000)];
  const merged = mergeDeletions(many, later);
  expect(mergeDeletions(later, many)).toEqual(merged);
  expect(mergeDeletions(merged, many)).toBe(merged);
  const deleted = deletedGroups(merged);
  expect([1n, 2n, 5n, 6n, 7n, 20_000n].filter((id) => deleted.has(id))).toEqual([2n, 7n, 20_000n]);
});
