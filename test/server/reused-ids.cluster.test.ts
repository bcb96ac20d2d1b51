// Two clients with one fixed client_id send different requests under the same number.

import { fromJson, type JsonValue } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, test } from "vitest";
import { z } from "zod";
import { DatabaseService } from "../../src/gen/raftnode/database_pb.js";
import { defineDatabase, defineMachine, type Machine } from "../../src/index.js";
import { startCluster } from "../support/nodes.js";

const id = { clientId: new Uint8Array(16).fill(7), sequence: 1n, finishedBelow: 1n };
const REFUSAL = "were already used for a different request";
const transportTo = (address: string) => createGrpcTransport({ baseUrl: `http://${address}` });

const add = {
  input: z.string(),
  apply: (_: unknown, name: string, { index }: { readonly index: bigint }) => `${name} ${index}`,
};
const inMemory = defineMachine({ initial: {}, commands: { add } });

test.each<[string, Machine]>([
  ["a database", defineDatabase({ tables: {}, commands: { add } })],
  ["a machine in memory", inMemory],
])("every node of %s refuses another input, and answers a retry", async (_, machine) => {
  const { endpoints } = await startCluster(3, { machine, expose: { commands: ["add"] } });
  const send = async (
    address: string,
    name: string,
    idempotencyKey?: string,
  ): Promise<string | undefined> => {
    const argument = { case: "inputText", value: JSON.stringify(name) } as const;
    const request = { name: "add", argument, id, idempotencyKey, asText: true };
    return (await createClient(DatabaseService, transportTo(address)).command(request, { timeoutMs: 60_000 }))
      .resultText;
  };
  const first = await send(endpoints[0] ?? "", "ada");
  for (const address of endpoints) {
    await expect(send(address, "bob")).rejects.toThrow(REFUSAL);
    await expect(send(address, "ada", "key")).rejects.toThrow(REFUSAL);
    expect(await send(address, "ada")).toBe(first);
  }
});

const sendJson = async (address: string, input: JsonValue): Promise<string> => {
  const argument = { case: "input", value: fromJson(ValueSchema, input) } as const;
  const client = createClient(DatabaseService, transportTo(address));
  return (await client.command({ name: "add", argument, id, asText: true }, { timeoutMs: 60_000 }))
    .resultText;
};

test("a retry gets its result although the hook adds another value to each attempt", async () => {
  let attempts = 0;
  const input = z.object({ key: z.string(), note: z.string(), attempt: z.number() });
  const { endpoints } = await startCluster(1, {
    machine: defineDatabase({ tables: {}, commands: { add: { input, apply: (_, { attempt }) => attempt } } }),
    expose: {
      commands: ["add"],
      authorize: (call) => ({ input: { ...Object(call.input), attempt: ++attempts } }),
    },
  });
  const [address = ""] = endpoints;
  const first = await sendJson(address, { key: "a", note: "b" });
  expect(await sendJson(address, { note: "b", key: "a" })).toBe(first);
  await expect(sendJson(address, { key: "c", note: "b" })).rejects.toThrow(REFUSAL);
});
