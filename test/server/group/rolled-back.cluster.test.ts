// A release of a user's machine that answers an unknown command with an error result must not serve a state without that command.

import { expect, test } from "vitest";
import { type CommandFormats, MemoryStateMachine } from "../../../src/runtime.js";
import { testCluster } from "../../../src/testing.js";
import { addressesFor, quickOptions, startNode, type TestAddress } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

class Counter {
  data = { count: 0, allowed: 1 };

  constructor(private readonly newest: number) {}

  get commandFormats(): CommandFormats {
    return {
      newest: this.newest,
      allowed: this.data.allowed,
      allow: (format) => Buffer.from(`allow ${format}`),
    };
  }

  apply(command: Buffer): string {
    const [word, format] = command.toString().split(" ");
    if (word === "add") this.data.count += 1;
    else if (word === "allow") this.data.allowed = Math.max(this.data.allowed, Number(format));
    else if (word === "reset" && this.newest >= 2) this.data.count = 0;
    else return "unknown command";
    return "done";
  }

  snapshot(): string {
    return JSON.stringify(this.data);
  }

  restore(snapshot: Buffer): void {
    this.data = JSON.parse(snapshot.toString());
  }
}

test("a release can be rolled back until its format is required, and stops after that", async () => {
  const members = await addressesFor(3);
  const folder = temporaryFolder();
  const start = (at: TestAddress, release: number) =>
    startNode(at, {
      ...quickOptions(members),
      dataDir: `${folder}/${at.id}`,
      stateMachine: () => new MemoryStateMachine(new Counter(release)),
    });
  /** Returns the count that node 3 serves with a release. */
  const countWith = async (release: number): Promise<number> => {
    const replica = await start(members[2], release);
    return replica.read(({ state }) => state.data.count).finally(() => replica.close());
  };
  const [first, , third] = await Promise.all([
    start(members[0], 2),
    start(members[1], 2),
    start(members[2], 2),
  ]);
  await first.write("add");
  await third.close();
  expect(await countWith(1)).toBe(1);

  const upgraded = await start(members[2], 2);
  await expect.poll(() => first.formats.require(2).then(() => "allowed", String)).toBe("allowed");
  await upgraded.read(() => {});
  await upgraded.close();
  await first.write("reset");
  await expect(countWith(1)).rejects.toThrow("reads only up to format 1: upgrade this node");
  expect(await countWith(2)).toBe(0);
});

test("a test cluster allows a format only at its first require, which needs every member", async () => {
  await using cluster = await testCluster({ machine: () => new MemoryStateMachine(new Counter(2)) });
  const leader = await cluster.leader();
  const other = cluster.nodes.find(({ id }) => id !== leader.id) ?? expect.fail();
  await cluster.tick(30);
  cluster.crash(other.id);
  await expect(leader.formats.require(2)).rejects.toThrow("does not respond");
  expect(leader.machine.state.data.allowed).toBe(1);
  await cluster.restart(other.id);
  await cluster.node(other.id).formats.require(2);
  expect(await leader.read(({ state }) => state.data.allowed)).toBe(2);
});
