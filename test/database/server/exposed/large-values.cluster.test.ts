// Inputs and results take many times the memory of their text once they are decoded. That must not end a node.

import { once } from "node:events";
import { connect } from "node:http2";
import { fromJson, type JsonValue } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { DatabaseService } from "../../../../src/gen/raftnode/database_pb.js";
import { defineDatabase, type ExposeConfig, table } from "../../../../src/index.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { failureOf } from "../../../support/failure.js";
import { collectGarbage, kept } from "../../../support/garbage.js";
import { startCluster } from "../../../support/nodes.js";

const zeros = (length: number): number[] => Array(length).fill(0);
const machine = defineDatabase({
  tables: {},
  commands: {
    take: { input: z.unknown(), apply: () => {} },
    zeros: { input: z.number(), apply: (_, length) => zeros(length) },
  },
  queries: {
    zeros: (_, length: number) => zeros(length),
    take: (_, _input: unknown) => {},
  },
});
const expose: ExposeConfig<typeof machine> = {
  commands: ["take", "zeros"],
  queries: { zeros: { input: z.number() }, take: { input: z.unknown() } },
};

function clientOf(address: string) {
  const options = { baseUrl: `http://${address}`, httpVersion: "2", useBinaryFormat: false } as const;
  return createClient(DatabaseService, createConnectTransport(options));
}

const withText = (name: string, input: unknown) =>
  ({ name, argument: { case: "inputText", value: JSON.stringify(input) } }) as const;

test.each([
  { idempotencyKey: undefined, hasHook: false },
  { idempotencyKey: "key", hasHook: false },
  { idempotencyKey: "key", hasHook: true },
])("a command that waits for a leader keeps no decoded input: %o", async ({ idempotencyKey, hasHook }) => {
  const exposed = hasHook ? { ...expose, authorize: () => true } : expose;
  const { replica, replicas, address } = await startCluster(3, { machine, expose: exposed });
  await replica.commands.take(0, { deadlineMs: 60_000 });
  await Promise.all(replicas.slice(1).map((other) => other.close()));
  await expect.poll(() => replica.node.leaderId).toBeUndefined();
  const request = withText("take", zeros(1_000));
  const parse = vi.spyOn(JSON, "parse");
  onTestFinished(() => parse.mockRestore());
  const controller = new AbortController();
  const options = { signal: controller.signal, timeoutMs: 60_000 };
  const call = failureOf(clientOf(address).command({ ...request, idempotencyKey }, options));
  const decodedInputs = (): WeakRef<object>[] =>
    parse.mock.results.filter(({ value }) => value?.length === 1_000).map(({ value }) => new WeakRef(value));
  await expect.poll(decodedInputs).not.toEqual([]);
  const inputs = new Map(decodedInputs().map((input, at) => [`input ${at}`, input]));
  parse.mockRestore();
  expect(await kept(inputs)).toEqual([]);
  controller.abort();
  expect(await call).toMatchObject({ code: Code.Canceled });
});

test.each([
  { kind: "command", input: Array(10_000).fill({}) },
  { kind: "query", input: Array(10_000).fill({}) },
  { kind: "command", input: Object.fromEntries(Array.from({ length: 12_000 }, (_, at) => [`_${at}`, 0])) },
] as const)(
  "a $kind waits for memory before its input is decoded for the hook: case %#",
  async ({ kind, input }) => {
    const verdicts: ((isAllowed: boolean) => void)[] = [];
    let isHolding = true;
    const authorize = ({ name }: { name: unknown }) =>
      !isHolding || name !== "take" || new Promise<boolean>((resolve) => verdicts.push(resolve));
    const { address } = await startCluster(1, {
      machine,
      expose: { ...expose, authorize },
      transportLimits: { maxCallMemoryBytes: 32 * 1024 * 1024 },
    });
    const client = clientOf(address);
    // Each takes little as text, and over 1 MB once it is decoded.
    const request = withText("take", input);
    const calls = Array.from({ length: 20 }, () => client[kind](request, { timeoutMs: 60_000 }));
    await expect.poll(() => verdicts.length).toBeGreaterThan(0);
    await client.command(withText("zeros", 1), { timeoutMs: 60_000 });
    expect(verdicts.length).toBeLessThan(10);
    isHolding = false;
    for (const allow of verdicts) allow(true);
    await Promise.all(calls);
  },
);

test("an input keeps its memory while the hook outlasts the call's deadline", async () => {
  const verdict = Promise.withResolvers<boolean>();
  const authorize = vi.fn(() => verdict.promise);
  const { address } = await startCluster(1, {
    machine,
    expose: { ...expose, authorize },
    transportLimits: { maxCallMemoryBytes: 32 * 1024 * 1024 },
  });
  // Two of these fill the memory for inputs.
  const request = withText("take", Array(27_000).fill({}));
  const send = (timeoutMs: number) => clientOf(address).command(request, { timeoutMs });
  while (authorize.mock.calls.length < 2) await failureOf(send(200));
  await failureOf(send(300));
  expect(authorize).toHaveBeenCalledTimes(2);
  verdict.resolve(true);
  await send(60_000);
});

test("a result that the heap cannot hold as a Value is refused with the advice to ask for text", async () => {
  const { replica, address } = await startCluster(1, { machine, expose });
  await replica.commands.take(0, { deadlineMs: 60_000 });
  const client = clientOf(address);
  const large = withText("zeros", 100_000);
  expect((await client.query(large)).result?.kind.case).toBe("listValue");
  vi.stubEnv("NODE_OPTIONS", "--max-old-space-size=14");
  onTestFinished(() => void vi.unstubAllEnvs());
  for (const [kind, reason] of [
    ["query", "tooLarge"],
    ["command", "answerLost"],
  ] as const) {
    const error = await failureOf(client[kind](large), ConnectError);
    expect([errorDetail(error)?.reason, error.rawMessage]).toEqual([
      reason,
      expect.stringContaining("set as_text"),
    ]);
    // A caller who follows the advice must know that a new command would run again.
    expect(error.rawMessage.includes("was applied")).toBe(kind === "command");
    expect((await client[kind]({ ...large, asText: true })).resultText).toHaveLength(200_001);
  }
  expect((await client.query(withText("zeros", 100))).result?.kind.case).toBe("listValue");
});

test("whether a result is served as a Value does not depend on what the heap holds", async () => {
  const { replica, address } = await startCluster(1, { machine, expose });
  await replica.commands.take(0, { deadlineMs: 60_000 });
  // This process already holds more than that.
  vi.stubEnv("NODE_OPTIONS", "--max-old-space-size=16");
  onTestFinished(() => void vi.unstubAllEnvs());
  const client = clientOf(address);
  expect((await client.query(withText("zeros", 25_000))).result?.kind.case).toBe("listValue");
  await expect(client.query(withText("zeros", 30_000))).rejects.toThrow("set as_text");
});

test.each(["Changes", "View"])("stalled readers of %s hold no Values", async (method) => {
  const lists = defineDatabase({
    tables: { rows: table<number, number[][]>() },
    commands: {
      // This row takes about 5 MB as a Value.
      put: {
        input: z.int(),
        apply: ({ rows }, key) =>
          rows.put(
            key,
            zeros(13_000).map((zero) => [zero]),
          ),
      },
    },
    views: { row: (key: number) => ({ rows: { key } }) },
  });
  const { replica, address } = await startCluster(1, {
    machine: lists,
    expose: { changes: ["rows"], views: { row: { input: z.int() } } },
  });
  const session = connect(`http://${address}`, { settings: { initialWindowSize: 8_000 } });
  onTestFinished(() => void session.destroy());
  const heapAfterReader = async (key: number): Promise<number> => {
    await replica.commands.put(key, { deadlineMs: 60_000 });
    const request = { name: "row", inputText: `${key}`, after: `${replica.node.commit - 1n}` };
    const stream = session.request({
      ":method": "POST",
      ":path": `/${DatabaseService.typeName}/${method}`,
      "content-type": "application/connect+json",
    });
    const body = Buffer.from(`\0\0\0\0\0${JSON.stringify(request)}`);
    body.writeUInt32BE(body.length - 5, 1);
    await once(stream.end(body), "response");
    await expect.poll(() => stream.readableLength).toBeGreaterThan(4_000);
    collectGarbage();
    return process.memoryUsage().heapUsed;
  };
  const before = await heapAfterReader(0);
  for (const key of [1, 2, 3]) await heapAfterReader(key);
  expect((await heapAfterReader(4)) - before).toBeLessThan(10_000_000);
});

test("an input that is too deep for a Value is refused with the advice to send text", async () => {
  const { replica, address } = await startCluster(1, { machine, expose });
  await replica.commands.take(0, { deadlineMs: 60_000 });
  const client = clientOf(address);
  const nested = (levels: number): JsonValue => (levels === 1 ? [] : [nested(levels - 1)]);
  const send = (levels: number) =>
    client.command({
      name: "take",
      argument: { case: "input", value: fromJson(ValueSchema, nested(levels)) },
    });
  await send(98);
  await expect(send(99)).rejects.toThrow("inputText");
  await client.command(withText("take", nested(100)));
});
