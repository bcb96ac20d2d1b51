// What a caller sees of writes with an idempotency key, in a test cluster. keyed-writes-model.costly.test.ts adds random faults.

import { Code, createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftClientService } from "../../../../src/gen/raftnode/client_pb.js";
import { RuntimeLimitExceeded } from "../../../../src/protocol/apply-errors.js";
import { errorDetail, NO_LEADER, toConnectError } from "../../../../src/protocol/connect-errors.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import type { Command } from "../../../../src/raft/runtime/ports/state-machine.js";
import { testCluster } from "../../../../src/testing.js";
import { ListMachine } from "../../../support/list-machine.js";

const KEY = { idempotencyKey: "order-1" };

function start<M extends ListMachine>(Machine: new (storage: Map<string, Uint8Array>) => M, size = 3) {
  return testCluster({ size, machine: ({ storage }) => new Machine(storage), logger: SILENT });
}

test("a key with other bytes is refused with an error that names fingerprint, which lets them pass", async () => {
  await using cluster = await start(ListMachine);
  await cluster.node(1).write("a", KEY);
  await expect(cluster.node(2).write("b", KEY)).rejects.toMatchObject({
    code: "invalidArgument",
    outcome: "unknown",
    mayBeApplied: false,
    message: expect.stringContaining("fingerprint"),
  });
  const options = { idempotencyKey: "order-2", fingerprint: "request" };
  const first = await cluster.node(1).write("at noon", options);
  expect(await cluster.node(3).write("at one", options)).toEqual(first);
  expect(await cluster.node(1).read(({ list }) => list)).toEqual(["a", "at noon"]);
});

test.each([{ idempotencyKey: "" }, { idempotencyKey: "k".repeat(256) }, { ...KEY, fingerprint: 17 }])(
  "a write with the options %j is refused",
  async (options) => {
    await using cluster = await start(ListMachine, 1);
    await expect(cluster.node(1).write("a", Object(options))).rejects.toMatchObject({
      code: "invalidArgument",
      outcome: "notApplied",
    });
  },
);

test.each([
  ["write", { idempotency_key: "a" }, "idempotencyKey"],
  ["write", { ...KEY, "Idempotency-Key": "a" }, "idempotencyKey"],
  ["write", { idempotentKey: "a" }, "idempotencyKey"],
  ["write", { deadline_ms: 1 }, "deadlineMs"],
  ["write", { singal: AbortSignal.abort() }, "signal"],
  ["write", { timeoutMs: 1 }, "deadlineMs"],
  ["write", { key: "a", deadlineMs: 1_000 }, "idempotencyKey"],
  ["write", { requestId: "a" }, "idempotencyKey"],
  ["read", { timeoutMs: 1 }, "deadlineMs"],
  ["read", { afterIndex: 1n }, "after"],
  ["read", { consistancy: "serializable" }, "consistency"],
])("%s refuses the options %o, and names %s", async (method, options, meant) => {
  await using cluster = await start(ListMachine, 1);
  const node = cluster.node(1);
  const call = method === "write" ? node.write("a", Object(options)) : node.read(() => {}, Object(options));
  await expect(call).rejects.toMatchObject({
    code: "invalidArgument",
    message: expect.stringContaining(`rename it to ${meant}`),
  });
});

test("write and read take the whole context of a task or a program as their options", async () => {
  await using cluster = await start(ListMachine, 1);
  const node = cluster.node(1);
  const task = await cluster.run(new Promise<object>((resolve) => node.whileLeader(resolve)));
  const names = [
    ...["deadline", "deadlineAt", "retryAfterMs", "afterCommit", "alter", "actor", "signalName", "signals"],
    ...["signer", "aligns", "deviceFingerprint", "sequential", "potential", "timeoutMs", "key", "requestId"],
  ];
  const own = { ...Object.fromEntries(names.map((name) => [name, 1])), afterIndex: undefined };
  const contexts = [
    task,
    own,
    { signal: new AbortController().signal, requestId: "a" },
    Object.assign(Object.create({ user: "b" }), { requestId: "a" }),
  ];
  for (const context of contexts) await node.write("a", context);
  for (const context of contexts)
    expect(await node.read(({ list }) => list, context)).toEqual(["a", "a", "a", "a"]);
});

test("a retry that overwrites its large result does not change that of another", async () => {
  await using cluster = await start(ListMachine, 1);
  const write = () => cluster.node(1).write("a".repeat(10_000), KEY);
  const first = await write();
  const [one, other] = await Promise.all([write(), write()]);
  one.result.fill(0);
  expect([one.result[0], other.result.equals(first.result)]).toEqual([0, true]);
  expect(await write()).toEqual(first);
});

test("a bare node refuses a key", async () => {
  await using cluster = await start(ListMachine, 1);
  const proposal = cluster.node(1).raft.propose(Buffer.from("a"), Object(KEY));
  await expect(cluster.run(proposal)).rejects.toThrow("takes no idempotencyKey");
});

test("write repeats a command whose leader has crashed before it responded", async () => {
  await using cluster = await start(ListMachine);
  const leader = await cluster.leader();
  const caller = cluster.nodes.find((node) => node !== leader) ?? expect.fail();
  const apply = leader.machine.apply.bind(leader.machine);
  leader.machine.apply = (commands, index) => {
    const results = apply(commands, index);
    cluster.crash(leader.id);
    return results;
  };
  const first = await caller.write("a", KEY);
  expect(await caller.read(({ list }) => list)).toEqual(["a"]);

  // Its state has the command, but the crash has taken the result.
  await cluster.restart(leader.id);
  await cluster.tick(10);
  await cluster.run((await cluster.leader()).raft.transferLeadership(leader.id));
  expect(await caller.write("a", KEY)).toEqual(first);
});

test("a retry whose result a crash has taken from the only node is refused, and not applied", async () => {
  await using cluster = await start(ListMachine, 1);
  const early = await cluster.node(1).write("a", { idempotencyKey: "early" });
  await cluster.tick(6);
  await cluster.node(1).write("b", KEY);
  cluster.crash(1);
  const node = await cluster.restart(1);
  expect(await node.write("a", { idempotencyKey: "early" })).toEqual(early);
  await expect(node.write("b", KEY)).rejects.toMatchObject({ code: "invalidArgument", outcome: "applied" });
  const client = createClient(
    RaftClientService,
    node.transport((router) => router.rpc(RaftClientService.method.write, () => node.write("b", KEY))),
  );
  await expect(client.write({})).rejects.toMatchObject({ code: Code.AlreadyExists });
  expect(node.machine.list).toEqual(["a", "b"]);
});

test("a client can tell a lost result from a refusal by the condition, on every node", async () => {
  await using cluster = await start(ListMachine);
  await cluster.node(1).write("a", KEY);
  await cluster.tick(1);
  for (const id of [1, 2, 3]) cluster.crash(id);
  for (const id of [1, 2, 3]) await cluster.restart(id);
  const conditionOf = (error: unknown): string | undefined =>
    errorDetail(toConnectError(error, "write", NO_LEADER))?.condition;
  for (const node of cluster.nodes) {
    expect(await node.write("a", KEY).catch(conditionOf)).toBe("resultNotKept");
    expect(await node.write("b", KEY).catch(conditionOf)).toBe("keyWasReused");
  }
});

class Refusing extends ListMachine {
  refuses: "checkProposal" | "evaluate" | undefined;
  readonly usesEvaluateHook = true;

  checkProposal(): void {
    if (this.refuses === "checkProposal") throw new Error("not now");
  }

  evaluate(command: Uint8Array): Uint8Array {
    if (this.refuses === "evaluate") throw new RaftNodeError("invalidArgument", "not now");
    return command;
  }
}

test.each(["checkProposal", "evaluate"] as const)(
  "a refusal by %s frees a new key, and spares a known one",
  async (hook) => {
    await using cluster = await start(Refusing, 1);
    const { write, machine } = cluster.node(1);
    machine.refuses = hook;
    await expect(write("a", KEY)).rejects.toThrow("not now");
    machine.refuses = undefined;
    const first = await write("a", KEY);
    machine.refuses = hook;
    expect(await write("a", KEY)).toEqual(first);
  },
);

class Poisoned extends ListMachine {
  override apply(commands: readonly Command[], appliedIndex: bigint): Uint8Array[] {
    const [first] = commands;
    if (first !== undefined)
      throw new RuntimeLimitExceeded(first.index, "poison", new RangeError("stack"), false);
    return super.apply(commands, appliedIndex);
  }
}

test("the retry of a skipped command is not appended again, also after a crash", async () => {
  await using cluster = await start(Poisoned, 1);
  await cluster
    .node(1)
    .write("poison", KEY)
    .catch(() => {});
  cluster.crash(1);
  const node = await cluster.restart(1);
  await expect(node.write("poison", KEY)).rejects.toMatchObject({
    outcome: "notApplied",
    message: expect.stringContaining("was skipped"),
  });
});
