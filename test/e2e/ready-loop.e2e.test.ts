// Runs examples/ready-loop.ts unmodified as separate processes, and types into them.

import { symlinkSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { build } from "esbuild";
import { expect, test } from "vitest";
import { ConfChangeType, ConfChangeV2Schema, MessageSchema, MessageType } from "../../src/gen/eraftpb_pb.js";
import { PlacementCenterService } from "../../src/gen/service_pb.js";
import { encodeConfChange } from "../../src/raft/core/confchange/conf-change.js";
import { encodeMessage } from "../../src/raft/core/index.js";
import { freePorts } from "../support/ports.js";
import { startProcess } from "../support/processes.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import type { TestProcess } from "../support/test-process.js";

async function installExample(): Promise<{ start: (id: number) => TestProcess; base: number }> {
  const cwd = temporaryFolder();
  symlinkSync(join(PROJECT_ROOT, "node_modules"), join(cwd, "node_modules"), "junction");
  const dist = (path: string): string => join(PROJECT_ROOT, "dist", path);
  await build({
    entryPoints: [join(PROJECT_ROOT, "examples/ready-loop.ts")],
    outfile: join(cwd, "ready-loop.mjs"),
    alias: { "raft-node/core": dist("core/index.js"), "raft-node/runtime": dist("runtime.js") },
    external: [dist("*")],
    bundle: true,
    format: "esm",
    packages: "external",
    tsconfigRaw: {},
  });
  const [base = 0] = await freePorts(5);
  const start = (id: number): TestProcess => {
    const env = { BASE_PORT: `${base}` };
    return startProcess(["ready-loop.mjs", `${id}`], { cwd, env, stdin: true });
  };
  return { start, base };
}

/** Repeats a line until it has had its effect, because a proposal is lost if there is no leader. */
async function type(node: TestProcess, line: string, effect: string): Promise<void> {
  const retry = (): string => {
    if (!node.stdout.includes(effect)) node.child.stdin?.write(`${line}\n`);
    return node.stdout + node.stderr;
  };
  await expect.poll(retry, { interval: 100 }).toContain(effect);
}

async function setKeys(node: TestProcess, first: number, last: number): Promise<void> {
  for (let key = first; key <= last; key += 1) await type(node, `set k${key} v`, `k${key}=v, ${key} keys`);
}

test("an own Ready loop keeps its keys through a compaction, a new member and a crash of all nodes", async () => {
  const { start } = await installExample();
  const [one, two, three] = [start(1), start(2), start(3)];
  await setKeys(one, 1, 2);
  await three.says(/k2=v, 2 keys/);

  await three.kill();
  await setKeys(two, 3, 25);
  const behind = start(3);
  await behind.says(/restored \d+: \d\d keys/);
  await setKeys(behind, 26, 26);

  const four = start(4);
  await type(one, "add 4", "voters: 1 2 3 4");
  await four.says(/restored \d+: 26 keys/);
  await setKeys(four, 27, 27);

  await Promise.all([one, two, behind, four].map((node) => node.kill()));
  // Three of the four voters are a majority only if the new member remembers that it is one.
  start(2);
  start(3);
  await setKeys(start(4), 28, 28);
});

test("an own Ready loop skips a committed change that would remove all voters", async () => {
  const { start, base } = await installExample();
  const [one, two] = [start(1), start(2)];
  await setKeys(one, 1, 1);

  const changes = [1n, 2n, 3n].map((nodeId) => ({ type: ConfChangeType.RemoveNode, nodeId }));
  const entries = [encodeConfChange(create(ConfChangeV2Schema, { changes }))];
  const proposal = create(MessageSchema, { msgType: MessageType.MsgPropose, from: 3n, to: 1n, entries });
  const peer = createClient(
    PlacementCenterService,
    createGrpcTransport({ baseUrl: `http://127.0.0.1:${base + 1}` }),
  );
  const propose = async (): Promise<string> => {
    await peer.sendRaftMessage({ message: [encodeMessage(proposal)] });
    return one.stdout;
  };
  await expect.poll(propose, { interval: 100 }).toContain("skipped");
  await setKeys(one, 2, 12);

  await Promise.all([one.kill(), two.kill()]);
  start(2);
  await setKeys(start(1), 13, 13);
});

test("an own Ready loop survives bytes that are no message, and stops when it has lost entries", async () => {
  const { start, base } = await installExample();
  const node = start(1);
  const peer = createClient(
    PlacementCenterService,
    createGrpcTransport({ baseUrl: `http://127.0.0.1:${base + 1}` }),
  );
  await expect.poll(() => peer.sendRaftMessage({})).toBeDefined();
  await expect(peer.sendRaftMessage({ message: [Uint8Array.of(0xff)] })).rejects.toThrow();

  const heartbeat = create(MessageSchema, {
    msgType: MessageType.MsgHeartbeat,
    from: 2n,
    to: 1n,
    term: 5n,
    commit: 9n,
  });
  await expect(peer.sendRaftMessage({ message: [encodeMessage(heartbeat)] })).rejects.toThrow();
  await expect.poll(() => [node.exit, node.stderr]).toEqual([1, expect.stringContaining("cannot commit 9")]);
});
