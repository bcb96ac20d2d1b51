// Inputs and results take many times the memory of their text once they are decoded. That must not end a node.

import { fromJson, type JsonValue } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { DatabaseService } from "../../../../src/gen/service_pb.js";
import { defineDatabase, type ExposeConfig } from "../../../../src/index.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { oldGenerationBytes } from "../../../../src/util/heap.js";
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

test.each(["command", "query"] as const)(
  "a %s waits for memory before its input is decoded for the hook",
  async (kind) => {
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
    // Each takes 30 KB as text, and over 1 MB once it is decoded.
    const request = withText("take", Array(10_000).fill({}));
    const calls = Array.from({ length: 20 }, () => client[kind](request, { timeoutMs: 60_000 }));
    await expect.poll(() => verdicts.length).toBeGreaterThan(0);
    await client.command(withText("zeros", 1), { timeoutMs: 60_000 });
    expect(verdicts.length).toBeLessThan(10);
    isHolding = false;
    for (const allow of verdicts) allow(true);
    await Promise.all(calls);
  },
);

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
    expect((await client[kind]({ ...large, asText: true })).resultText).toHaveLength(200_001);
  }
  expect((await client.query(withText("zeros", 100))).result?.kind.case).toBe("listValue");
});

test("garbage in the heap does not keep a result from being served as a Value", async () => {
  const { replica, address } = await startCluster(1, { machine, expose });
  await replica.commands.take(0, { deadlineMs: 60_000 });
  collectGarbage();
  vi.stubEnv(
    "NODE_OPTIONS",
    `--max-old-space-size=${Math.ceil((1.2 * oldGenerationBytes()) / 2 ** 20) + 40}`,
  );
  onTestFinished(() => void vi.unstubAllEnvs());
  // A collection moves the arrays into the old generation, where they stay until the next one.
  const garbage = Array.from({ length: 100 }, () => zeros(100_000));
  collectGarbage();
  garbage.length = 0;
  const { result } = await clientOf(address).query(withText("zeros", 100_000));
  expect(result?.kind.case).toBe("listValue");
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
