// Runs the programs of "Call it from another language" as printed, with TLS and a token. CI has the worker in Python, and
// `npm run test:go` the one in Go.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { clusterTransport } from "../../src/client.js";
import { DatabaseService } from "../../src/gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { createAuthority } from "../raft/transport/support/certificates.js";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import type { TestProcess } from "../support/test-process.js";
import { exampleProject } from "../support/user-project.js";
import { eventually, nodeVariables, run } from "./placement-example/support.js";
import { runOk } from "./support.js";

const { EXAMPLE_PYTHON = "", EXAMPLE_GO = "" } = process.env;
const PROTO = join(PROJECT_ROOT, "proto");
const FILES = ["raftnode/database.proto", "raftnode/common.proto"];
const SERVER_NAME = "db.example";
const execute = promisify(execFile);

type Command = readonly [program: string, ...args: string[]];

async function buildInPython(cwd: string): Promise<Command> {
  const flags = [`-I${PROTO}`, "--python_out=.", "--grpc_python_out=."];
  await execute(EXAMPLE_PYTHON, ["-m", "grpc_tools.protoc", ...flags, ...FILES], { cwd });
  return [EXAMPLE_PYTHON, "worker.py"];
}

async function buildInGo(folder: string): Promise<Command> {
  const cwd = join(folder, "go");
  const buf = join(PROJECT_ROOT, "node_modules/.bin/buf");
  await execute(buf, ["generate", PROTO, ...FILES.flatMap((file) => ["--path", join(PROTO, file)])], { cwd });
  await execute(EXAMPLE_GO, ["build"], { cwd });
  return [join(cwd, "worker")];
}

/** Writes the node's certificates and tokens into the folder. */
async function installNode(folder: string): Promise<{ ca: string; token: string }> {
  const { cert, key, ca } = createAuthority("authority").issue("cluster-node", { dnsName: SERVER_NAME });
  for (const [name, text] of Object.entries({ "node.crt": cert, "node.key": key, "ca.crt": ca }))
    writeFileSync(join(folder, name), text);
  const files = ["--out", join(folder, "worker.token"), "--append-to", join(folder, "tokens.toml")];
  await runOk(["token", "new", "--name", "worker", "--role", "client", ...files]);
  return { ca, token: readFileSync(join(folder, "worker.token"), "utf8").trim() };
}

/** Waits for output that the program has not printed yet. */
async function saysNext(program: TestProcess, text: string): Promise<void> {
  const start = program.stdout.length;
  await expect.poll(() => program.stdout.slice(start)).toContain(text);
}

for (const [language, tool, build] of [
  ["Python", EXAMPLE_PYTHON, buildInPython],
  ["Go", EXAMPLE_GO, buildInGo],
] as const) {
  const title = `a worker in ${language} keeps its shards through a frozen leader and an outage, until its lease ends`;
  test.skipIf(tool === "")(title, async () => {
    const folder = exampleProject("other-languages");
    const [[program, ...args], { ca, token }] = await Promise.all([build(folder), installNode(folder)]);
    const endpoints = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
    const startNode = (address: string) => run(folder, ["node.ts"], nodeVariables(address, endpoints));
    const startWorker = (WORKER: string) =>
      run(folder, args, { WORKER, ENDPOINTS: endpoints.join(), SERVER_NAME, TOKEN: token }, program);
    const nodes = endpoints.map(startNode);
    const [leaving, revoked] = [startWorker("leaving"), startWorker("revoked")];
    const transport = clusterTransport({ endpoints, tls: { ca }, token });
    onTestFinished(() => transport.close());
    const [db, cluster] = [
      createClient(DatabaseService, transport),
      createClient(RaftMetricsService, transport),
    ];
    const command = (name: string, input: unknown) => {
      const argument = { case: "inputText", value: JSON.stringify(input) } as const;
      return eventually(() => db.command({ name, argument, idempotencyKey: `${name} ${argument.value}` }));
    };
    const servesNew = async (shard: number): Promise<void> => {
      await Promise.all([
        command("assign", { shard, owner: "leaving" }),
        command("assign", { shard: 100 + shard, owner: "revoked" }),
      ]);
      await leaving.says(new RegExp(`serves shard ${shard}\n`));
      await revoked.says(new RegExp(`serves shard ${100 + shard}\n`));
    };
    await leaving.says(/has joined/);
    const [, epoch = ""] = await revoked.says(/has joined with epoch (\d+)\n/);
    await servesNew(1);

    const leader = await eventually(async () => {
      const [{ leaderId }, { membership }] = await Promise.all([cluster.leader({}), cluster.members({})]);
      const voters = membership?.members.filter(({ learner }) => !learner) ?? [];
      assert.equal(voters.length, 3);
      const address = voters.find(({ id }) => id === leaderId)?.address ?? "";
      return nodes[endpoints.indexOf(address)] ?? assert.fail("no leader");
    });
    leader.signal("SIGSTOP");
    await servesNew(2);

    await Promise.all(nodes.map((node) => node.kill()));
    await Promise.all([saysNext(leaving, "pauses shard 2"), saysNext(revoked, "pauses shard 102")]);
    endpoints.forEach(startNode);
    await Promise.all([saysNext(leaving, "serves shard 1\n"), saysNext(revoked, "serves shard 101\n")]);

    expect(await leaving.stop()).toMatchObject({ status: 0 });
    // The name is free at once, so the worker has released its lease.
    const argument = { case: "inputText", value: '"leaving"' } as const;
    const again = await eventually(() =>
      db.command({ name: "join", argument, asText: true, idempotencyKey: "again" }),
    );
    expect(again.rejectionText).toBe("");

    const lease = { row: { case: "keyText", value: '"revoked"' }, epoch: BigInt(epoch) } as const;
    await eventually(() => db.releaseLease({ name: "workers", lease }));
    expect(await revoked.finished).toMatchObject({ status: 1, stderr: expect.stringContaining("notFound") });
  });
}
