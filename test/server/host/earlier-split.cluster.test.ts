// Splits whose commands contain the new group's id, as those of version 0.15.0 and earlier do.

import { createServer } from "node:http2";
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { ConnectRouter } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { afterEach, expect, onTestFinished, test } from "vitest";
import { type ProbeGroupResponseSchema, RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import { addressesFor } from "../../support/nodes.js";
import { releasedFolder } from "../old-versions/released-folders.js";
import { type Process, parentWithLearners, restart, split, splitIds, start, wordsOf } from "./shards.js";

/** Version 0.15.0 has made this id for a split of group 1. */
const CHILD = 17_805_262_601_785_966_594n;

afterEach(() => splitIds.clear());

async function failureOf({ host }: Process): Promise<string> {
  await expect.poll(() => host.groups()[0]?.state).toBe("failed");
  return host.groups()[0]?.error?.message ?? "";
}

/** Returns the id that an error tells the program to pass. */
function advisedId(failure: string): bigint {
  return BigInt(/pass (\d+)n/.exec(failure)?.[1] ?? expect.fail(failure));
}

/** Replaces a member by a server that only responds to probes. */
async function impersonate(
  { host, at }: Process,
  response: MessageInitShape<typeof ProbeGroupResponseSchema>,
): Promise<void> {
  await host.close();
  const routes = (router: ConnectRouter): ConnectRouter =>
    router.rpc(RaftHostService.method.probeGroup, () => response);
  const server = createServer(connectNodeAdapter({ routes }));
  const [hostname, port] = at.address.split(":");
  await new Promise<void>((resolve) => server.listen(Number(port), hostname, resolve));
  onTestFinished(() => void server.close());
}

test("a command with an id creates the group as version 0.15.0 does, at the first index", async () => {
  const { voter } = await parentWithLearners(0);
  splitIds.set("z", CHILD);
  expect(await split(voter)).toBe(CHILD);
  expect(await voter.host.group(CHILD)?.write("y")).toMatchObject({ index: 3n });
});

test("a split that version 0.14.0 has applied keeps its id in a replay", async () => {
  splitIds.set("z", 9n);
  const [at] = await addressesFor(1);
  const only = await start(at, releasedFolder("0.14.0", "split"));
  await only.host.group(1)?.write("b");
  expect(wordsOf(only)).toEqual([["a", "b"], ["z"]]);
});

test("a split that version 0.15.0 has applied keeps its id in a replay, and a later one needs none", async () => {
  splitIds.set("z", CHILD);
  const [at] = await addressesFor(1);
  const only = await start(at, releasedFolder("0.15.0", "split"));
  await only.host.group(CHILD)?.write("x");
  await only.host.group(1)?.write("w");
  const child = await split(only);
  const again = await restart(only);
  const wordsIn = (group: bigint) => again.host.group(group)?.read(({ state }) => state.words);
  expect(await Promise.all([1n, CHILD, child].map(wordsIn))).toEqual([["a"], ["z", "y", "x"], ["w"]]);
  expect(again.host.groups()).toHaveLength(3);
});

test.each(["0.15.0", "this version"])(
  "a replay that leaves out the id with which %s has applied a split fails the parent until the program is corrected",
  async (version) => {
    const [at] = await addressesFor(1);
    const first = version === "0.15.0" ? undefined : (await parentWithLearners(0)).voter;
    if (first !== undefined) {
      splitIds.set("z", CHILD);
      await split(first);
      splitIds.clear();
    }
    const wrong = await (first === undefined ? start(at, releasedFolder("0.15.0", "split")) : restart(first));
    expect(await failureOf(wrong)).toContain("apply must pass it to splitGroup as child");
    splitIds.set("z", CHILD);
    const corrected = await restart(wrong);
    await corrected.host.group(1)?.write("b");
    expect(corrected.host.groups().map(({ id }) => id)).toEqual([1n, CHILD]);
  },
);

test.each([
  ["runs version 0.15.0", {}, "upgrade every node"],
  [
    "may have applied the command with version 0.15.0",
    { lastEarlierSplit: 99n },
    "If it contains none, pass",
  ],
])("a split without an id fails the parent while a member %s", async (_, response, advice) => {
  const { voter, others } = await parentWithLearners(1);
  await impersonate(others[0] ?? expect.fail(), response);
  // A node that has just started asks every member, even one that sends no heartbeats.
  const again = await restart(voter);
  await expect(split(again)).rejects.toThrow(advice);
  expect(again.host.groups()).toMatchObject([{ id: 1n, state: "failed" }]);
});

test.each([
  ["that the program has chosen", 9n],
  ["for another parent", 15_308_016_608_409_026_569n],
])(
  "a split into an id %s creates no group, and completes with the id that the error names",
  async (_, id) => {
    const { voter } = await parentWithLearners(0);
    splitIds.set("z", id);
    await expect(split(voter)).rejects.toThrow("the program has chosen this id");
    const again = await restart(voter);
    splitIds.set("z", advisedId(await failureOf(again)));
    expect(again.host.groups()).toHaveLength(1);
    const corrected = await restart(again);
    await expect.poll(() => wordsOf(corrected)).toEqual([["a"], ["z"]]);
  },
);

test.each(["exists", "was removed"])(
  "a split into a group that began with another state and %s fails the parent, also after a restart",
  async (condition) => {
    const { voter } = await parentWithLearners(0);
    splitIds.set("z", CHILD);
    await voter.host.createGroup({ id: CHILD, members: [voter.at], state: Buffer.from('["unrelated"]') });
    if (condition === "was removed") await voter.host.removeGroup(CHILD);
    await expect(split(voter)).rejects.toThrow("another group has or had this id");
    expect(await failureOf(await restart(voter))).toContain("another group has or had this id");
  },
);

test("a retried split has no effect, and a second part for the same id fails the parent until the program is corrected", async () => {
  const { voter } = await parentWithLearners(0);
  for (const part of ["z", "", "y"]) splitIds.set(part, CHILD);
  for (const command of ["split", "split", "y"]) await voter.host.group(1)?.write(command);
  const problem = "an earlier command has given another part to this id";
  await expect(split(voter)).rejects.toThrow(problem);
  const again = await restart(voter);
  const failure = await failureOf(again);
  expect(failure).toContain(problem);
  splitIds.set("y", advisedId(failure));
  const corrected = await restart(again);
  await expect.poll(() => wordsOf(corrected)).toEqual(expect.arrayContaining([["a"], ["z"], ["y"]]));
});

test("a split into the id of a deleted group that lived on other processes fails the parent", async () => {
  const [first, second] = await Promise.all((await addressesFor(2)).map((at) => start(at)));
  if (first === undefined || second === undefined) throw new Error("there are two");
  splitIds.set("z", CHILD);
  await (await first.host.createGroup({ id: 1, members: [first.at] })).write("z");
  await second.host.createGroup({ id: CHILD, members: [second.at] });
  await first.host.deleteGroup(CHILD);
  await expect(split(first)).rejects.toThrow("another group has or had this id");
});
