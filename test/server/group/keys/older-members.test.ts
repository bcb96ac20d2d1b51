// When a group counts one of its members as running version 0.15.0, and which writes wait to learn that.

import { expect, test } from "vitest";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { OlderMembers } from "../../../../src/server/group/keys/older-members.js";
import type { PeerReport } from "../../../../src/server/process/peers/peer-reports.js";
import { Group } from "../../../support/node-harness.js";

/** Node 1 of two, whose peer responds with `peer.entryFormat`, or not at all. */
async function start() {
  const group = await Group.led([1n, 2n]);
  const { node } = group.at(1n);
  await group.stop();
  const known = new Map<NodeId, PeerReport>();
  const peer: { entryFormat?: number; hangs?: boolean; nowMs: number } = { nowMs: 0 };
  const of = (id: NodeId): Promise<PeerReport | undefined> => {
    if (peer.hangs === true) return new Promise(() => {});
    const { entryFormat } = peer;
    const report = entryFormat === undefined ? undefined : { entryFormat, format: 1, wallClockMs: 0 };
    if (report !== undefined) known.set(id, report);
    return Promise.resolve(report);
  };
  const members = new OlderMembers(node, { of, lastOf: (id) => known.get(id) }, { nowMs: () => peer.nowMs });
  return { members, peer };
}

test("a member counts as older until it responds with a newer version, also while it is down", async () => {
  const { members, peer } = await start();
  const verdicts: boolean[] = [];
  for (const entryFormat of [undefined, 0, undefined, 1, undefined]) {
    Object.assign(peer, { entryFormat, nowMs: peer.nowMs + 60_000 });
    await members.survey();
    verdicts.push(members.exist());
  }
  expect(verdicts).toEqual([false, true, true, false, false]);
});

test("a member that has just been silent delays no further write", async () => {
  const { members, peer } = await start();
  await members.survey();
  Object.assign(peer, { hangs: true, nowMs: 2_000 });
  expect([members.survey(), members.exist()]).toEqual([undefined, false]);
});
