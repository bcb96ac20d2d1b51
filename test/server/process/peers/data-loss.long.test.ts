// A voter restarts with an empty data folder or a stale copy of its own. It must not vote or count towards a quorum, it stops
// with advice, and no acknowledged write is lost. These tests use real LMDB files and HTTP/2.

import { cpSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { DataLossDetected } from "../../../../src/raft/runtime/errors.js";
import type { EmbeddedNode } from "../../../../src/server/embedded-node.js";
import type { EmbedOptions } from "../../../../src/start/embed-options.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import { formWithMajority } from "../../../support/early-forming.js";
import { startWords } from "../../../support/nodes.js";
import { freePorts } from "../../../support/ports.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import type { TextStateMachine } from "../../../support/text-state-machine.js";

type Node = EmbeddedNode<TextStateMachine>;
const PATIENCE = { deadlineMs: 20_000 };

class Group {
  readonly #dir = temporaryFolder();

  constructor(private readonly ports: readonly number[]) {}

  static async of(size: number): Promise<Group> {
    return new Group(await freePorts(size));
  }

  folder(id: bigint): string {
    return join(this.#dir, `${id}`);
  }

  address(id: bigint): string {
    return `127.0.0.1:${this.ports[Number(id) - 1]}`;
  }

  start(id: bigint, options: Partial<EmbedOptions<TextStateMachine>> = {}): Promise<Node> {
    const members = [1n, 2n, 3n].map((member) => ({ id: member, address: this.address(member) }));
    const own = { clusterId: "memory", dataDir: this.folder(id), members, tickIntervalMs: 20 };
    return startWords({ id, address: this.address(id) }, { ...own, ...options });
  }

  /** Starts nodes 1 to 3 with node 1 as the leader. Every node has heard from every other. */
  async startThree(): Promise<[Node, Node, Node]> {
    const nodes = await Promise.all([this.start(1n), this.start(2n), this.start(3n)]);
    for (const { node } of nodes) await node.leaderKnown(PATIENCE);
    await nodes[0].node.transferLeadership(1n, PATIENCE);
    await append(nodes[0], "a");
    for (const { node } of nodes) await node.readIndex(PATIENCE);
    return nodes;
  }
}

async function append({ node }: Node, word: string): Promise<string> {
  return Buffer.from((await node.propose(Buffer.from(word), PATIENCE)).result).toString();
}

test.each([
  { title: "with its original options", options: {} },
  { title: "as a joining node", options: { members: [] } },
])("a voter without its folder stops and can be replaced (started $title)", async ({ options }) => {
  const group = await Group.of(4);
  const [leader, lost] = await group.startThree();
  await lost.close();
  rmSync(group.folder(2n), { recursive: true });
  const blank = await group.start(2n, options);
  const failure = await blank.node.fatal;
  expect(failure).toBeInstanceOf(DataLossDetected);
  expect(failure.message).toMatch(
    /node 2 has lost data .*: node \d knows node 2 with another data folder.*id that was never used/,
  );
  await blank.close();
  expect(await append(leader, "b")).toBe("ab");

  const fresh = await group.start(4n, { members: [] });
  await leader.node.addLearner(4n, group.address(4n), PATIENCE);
  await expect.poll(() => fresh.stateMachine.text).toBe("ab");
  await leader.node.promote(4n, PATIENCE);
  const { voters } = await leader.node.removeNode(2n, PATIENCE);
  expect(voters).toEqual([1n, 3n, 4n]);
  expect(await append(leader, "c")).toBe("abc");
});

test("a blank voter cannot help elect a node that lacks acknowledged writes", async () => {
  const group = await Group.of(3);
  const [first, second, third] = await group.startThree();
  // Only nodes 1 and 2 acknowledge this write, and node 2 then loses it.
  await third.close();
  expect(await append(first, "b")).toBe("ab");
  await Promise.all([first.close(), second.close()]);
  rmSync(group.folder(2n), { recursive: true });

  const [blank, behind] = await Promise.all([group.start(2n), group.start(3n)]);
  expect(await blank.node.fatal).toBeInstanceOf(DataLossDetected);
  expect(behind.node.isLeader).toBe(false);
  await blank.close();

  const back = await group.start(1n);
  await back.node.leaderKnown(PATIENCE);
  await back.node.transferLeadership(1n, PATIENCE);
  expect(await append(back, "c")).toBe("abc");
});

test("a voter with a stale folder stops if peers have seen it in a later term", async () => {
  const group = await Group.of(3);
  const [first, second, third] = await group.startThree();
  await second.close();
  const copy = `${group.folder(2n)}-copy`;
  cpSync(group.folder(2n), copy, { recursive: true });
  const again = await group.start(2n);
  await again.node.readIndex(PATIENCE);
  await first.node.transferLeadership(3n, PATIENCE);
  await append(third, "b");
  await again.node.readIndex(PATIENCE);
  await again.close();

  rmSync(group.folder(2n), { recursive: true });
  cpSync(copy, group.folder(2n), { recursive: true });
  const outdated = await group.start(2n);
  const failure = await outdated.node.fatal;
  expect(failure).toBeInstanceOf(DataLossDetected);
  expect(failure.message).toMatch(
    /has received term \d+ from node \d+, but the data folder of node \d+ ends in term \d+/,
  );
  expect(await append(third, "c")).toBe("abc");
});

test("a voter with a stale folder stops if the leader relies on entries that it lacks", async () => {
  const group = await Group.of(3);
  const [first, second] = await group.startThree();
  await second.close();
  const copy = `${group.folder(2n)}-copy`;
  cpSync(group.folder(2n), copy, { recursive: true });
  const again = await group.start(2n);
  expect(await append(first, "b")).toBe("ab");
  // The node has acknowledged everything that it has applied.
  await again.node.readIndex(PATIENCE);
  await again.close();

  rmSync(group.folder(2n), { recursive: true });
  cpSync(copy, group.folder(2n), { recursive: true });
  const failure = await (await group.start(2n)).node.fatal;
  expect(failure).toBeInstanceOf(DataLossDetected);
  expect(failure.message).toMatch(/node 1 sent commit index \d+, but this node's log ends at \d+/);
});

test("a node that one peer has stopped can start again, and stays out until it is replaced", async () => {
  formWithMajority();
  const group = await Group.of(3);
  const [first, second] = await Promise.all([group.start(1n), group.start(2n)]);
  await first.node.leaderKnown(PATIENCE);
  await first.node.transferLeadership(1n, PATIENCE);
  await append(first, "a");
  await second.close();
  rmSync(group.folder(2n), { recursive: true });
  const blank = await group.start(2n);
  expect(await blank.node.fatal).toBeInstanceOf(DataLossDetected);
  await Promise.all([blank.close(), first.close()]);

  // Node 3 never knew the old folder, and the two would be a majority without the write.
  const [, late] = await Promise.all([group.start(2n), group.start(3n)]);
  await expect(late.node.leaderKnown({ deadlineMs: 1_500 })).rejects.toThrow();
  for (const target of [[group.folder(2n)], ["-e", group.address(2n)]])
    expect((await runInProcess("doctor", ...target)).lines.join("\n")).toContain("node 2 is suspended");
  const back = await group.start(1n);
  await back.node.leaderKnown(PATIENCE);
  await back.node.transferLeadership(1n, PATIENCE);
  expect(await append(back, "b")).toBe("ab");
});

test("accepts a late initial member and a node that reuses a removed id", async () => {
  formWithMajority();
  const group = await Group.of(3);
  const [first, second] = await Promise.all([group.start(1n), group.start(2n)]);
  await first.node.leaderKnown(PATIENCE);
  await first.node.transferLeadership(1n, PATIENCE);
  await append(first, "a");
  const late = await group.start(3n);
  await expect.poll(() => late.stateMachine.text).toBe("a");

  await second.node.readIndex(PATIENCE);
  await first.node.removeNode(2n, PATIENCE);
  await second.close();
  rmSync(group.folder(2n), { recursive: true });
  const successor = await group.start(2n, { members: [] });
  await first.node.addLearner(2n, group.address(2n), PATIENCE);
  await expect.poll(() => successor.stateMachine.text).toBe("a");
  // The node has the state before the leader learns of that.
  const promoted = () => first.node.promote(2n, PATIENCE).then(() => "yes", String);
  await expect.poll(promoted).toBe("yes");
  await late.close();
  expect(await append(first, "b")).toBe("ab");
});
