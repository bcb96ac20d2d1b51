// Multi-group processes remember each other's data folders and detect a stale copy by its epoch. These tests use real files.

import { cpSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { newConfState } from "../../../../src/raft/core/messages.js";
import { membershipOf } from "../../../../src/raft/runtime/membership/membership.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { HostIdentities } from "../../../../src/server/process/peers/host-identities.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

const MEMBERS = membershipOf(newConfState({ voters: [1n, 2n] }), 1n, new Map());
const LONG_MS = 20_000;

/** Starts a process with group 7. */
async function start(self: bigint, dir = temporaryFolder()) {
  const clock = new ManualClock();
  const identities = await HostIdentities.open({ dir, self, hasGroup0: false, clock, logger: SILENT });
  onTestFinished(() => identities.close());
  let term = 1n;
  identities.adopt(7n, MEMBERS, () => term);
  identities.allOpen();
  /** Raises the term, and resolves once the header sent to peers reflects it. */
  const elect = async () => {
    term += 1n;
    const before = identities.identityHeader();
    await clock.advance(LONG_MS);
    await expect.poll(() => identities.identityHeader()).not.toBe(before);
  };
  return { dir, identities, elect };
}

test("peers detect a stale copy of a folder, but accept an up-to-date one", async () => {
  const [one, two] = await Promise.all([start(1n), start(2n)]);
  await one.elect();
  const copy = temporaryFolder();
  cpSync(one.dir, copy, { recursive: true });
  expect(two.identities.verifyPeer(1n, one.identities.identityHeader())).toBeUndefined();
  const sound = await start(1n, copy);
  expect(sound.identities.verifyPeer(2n, two.identities.identityHeader())).toBeUndefined();

  await one.elect();
  expect(two.identities.verifyPeer(1n, one.identities.identityHeader())).toBeUndefined();
  const old = await start(1n, copy);
  expect(old.identities.verifyPeer(2n, two.identities.identityHeader())).toMatchObject({ kind: "dataLoss" });
  expect(one.identities.verifyPeer(2n, two.identities.identityHeader())).toBeUndefined();
});

test.each([
  { history: "has never had a leader", term: 1n, kind: "dataLoss" },
  { history: "has just elected one", term: 2n, kind: "unknownPeer" },
  { history: "has closed a group", term: 1n, closes: true, kind: "unknownPeer" },
  { history: "has a group that did not open", term: 1n, hasOtherGroups: true, kind: "unknownPeer" },
])(
  "a sole process that $history gives the verdict $kind on a stranger that knows it with another folder",
  async ({ term, closes, hasOtherGroups, kind }) => {
    const [earlier, stranger] = await Promise.all([start(1n), start(2n)]);
    stranger.identities.verifyPeer(1n, earlier.identities.identityHeader());
    const options = { dir: temporaryFolder(), self: 1n, hasGroup0: false, hasOtherGroups };
    const identities = await HostIdentities.open({ ...options, clock: new ManualClock(), logger: SILENT });
    onTestFinished(() => identities.close());
    const alone = membershipOf(newConfState({ voters: [1n] }), 1n, new Map());
    identities.adopt(7n, alone, () => term);
    identities.adopt(8n, alone, () => 1n);
    if (closes) identities.forget(8n);
    expect(identities.verifyPeer(2n, stranger.identities.identityHeader())?.kind).toBe(kind);
  },
);
