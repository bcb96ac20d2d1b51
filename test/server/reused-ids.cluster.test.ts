// Two clients with one fixed client_id send different requests under the same number.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { inspect } from "node:util";
import { fromJson, type JsonValue } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import { ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, test } from "vitest";
import { z } from "zod";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../src/gen/raftnode/common_pb.js";
import { DatabaseService } from "../../src/gen/raftnode/database_pb.js";
import { defineDatabase, defineMachine, type Machine } from "../../src/index.js";
import { createToken, tokenLines } from "../../src/server/services/access/access-tokens.js";
import { startCluster } from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";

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

const sendJson = async (address: string, input: JsonValue, headers: HeadersInit = {}): Promise<string> => {
  const argument = { case: "input", value: fromJson(ValueSchema, input) } as const;
  const client = createClient(DatabaseService, transportTo(address));
  return (await client.command({ name: "add", argument, id, asText: true }, { timeoutMs: 60_000, headers }))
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

test("an identical request of another tenant is refused, and a retry with other headers gets its result", async () => {
  const input = z.object({ tenant: z.string() });
  const { endpoints } = await startCluster(1, {
    machine: defineDatabase({ tables: {}, commands: { add: { input, apply: (_, { tenant }) => tenant } } }),
    expose: { commands: ["add"], authorize: ({ headers }) => ({ input: { tenant: headers.get("tenant") } }) },
  });
  const [address = ""] = endpoints;
  expect(await sendJson(address, {}, { tenant: "a" })).toBe('"a"');
  await expect(sendJson(address, {}, { tenant: "b" })).rejects.toThrow(REFUSAL);
  expect(await sendJson(address, {}, { tenant: "a", attempt: "2" })).toBe('"a"');
});

test("a retry through a proxy that numbers its requests gets its result, although the hook adds the time", async () => {
  const input = z.object({ tenant: z.string(), at: z.number() });
  let at = 0;
  const { endpoints } = await startCluster(1, {
    machine: defineDatabase({ tables: {}, commands: { add: { input, apply: (_, given) => given.at } } }),
    expose: {
      commands: ["add"],
      authorize: ({ headers }) => ({ input: { tenant: headers.get("tenant"), at: ++at } }),
    },
  });
  const [address = ""] = endpoints;
  const first = await sendJson(address, {}, { tenant: "a", "x-request-id": "1" });
  expect(await sendJson(address, {}, { tenant: "a", "x-request-id": "2" })).toBe(first);
  await expect(sendJson(address, {}, { tenant: "b", "x-request-id": "1" })).rejects.toThrow(REFUSAL);
});

test("a hook that prints and copies all headers tells two callers apart, and the refused one learns no outcome", async () => {
  const input = z.object({ tenant: z.string() });
  const { endpoints } = await startCluster(1, {
    machine: defineDatabase({ tables: {}, commands: { add: { input, apply: (_, { tenant }) => tenant } } }),
    expose: {
      commands: ["add"],
      authorize: ({ headers }) =>
        inspect(headers).includes("tenant") && { input: { tenant: new Headers(headers).get("tenant") } },
    },
  });
  const [address = ""] = endpoints;
  await sendJson(address, {}, { tenant: "a" });
  const error = ConnectError.from(
    await sendJson(address, {}, { tenant: "b" }).catch((thrown: unknown) => thrown),
  );
  expect(error.message).toContain(REFUSAL);
  expect(error.findDetails(ErrorDetailSchema)).toMatchObject([{ outcome: ErrorDetail_Outcome.UNKNOWN }]);
});

test("an identical request with another token is refused without a hook too", async () => {
  const [ada, bob] = [createToken("ada", ["client"]), createToken("bob", ["client"])];
  const tokensFile = join(temporaryFolder(), "tokens.toml");
  writeFileSync(tokensFile, [ada, bob].flatMap(tokenLines).join("\n"), { mode: 0o600 });
  const { endpoints } = await startCluster(1, {
    machine: inMemory,
    expose: { commands: ["add"] },
    access: { tokensFile },
  });
  const sendAs = ({ token }: typeof ada): Promise<string> =>
    sendJson(endpoints[0] ?? "", "ada", { authorization: `Bearer ${token}` });
  const first = await sendAs(ada);
  await expect(sendAs(bob)).rejects.toThrow(REFUSAL);
  expect(await sendAs(ada)).toBe(first);
});
