// Protobuf messages as the inputs, rows and results of a database.

import {
  create,
  createFileRegistry,
  type DescMessage,
  fromBinary,
  isFieldSet,
  type MessageInitShape,
  toBinary,
} from "@bufbuild/protobuf";
import {
  Edition,
  type FieldDescriptorProtoSchema,
  FileDescriptorProtoSchema,
  FieldDescriptorProto_Label as Label,
  FieldDescriptorProto_Type as Type,
  UninterpretedOption_NamePartSchema,
} from "@bufbuild/protobuf/wkt";
import { describe, expect, test } from "vitest";
import { z } from "zod";
import { defineDatabase, defineDurableMachine, type Machine, table } from "../../../src/database/index.js";
import { encodeCommand, Outcome, outcomeText } from "../../../src/database/ledger/entry-format.js";
import { decodeValue, encodeValue } from "../../../src/database/protocol/values/plain-data.js";
import { DATABASE_VERSION } from "../../../src/protocol/machine-version.js";
import { testCluster } from "../../../src/testing.js";

type Field = MessageInitShape<typeof FieldDescriptorProtoSchema>;

/** The message `Order` has these fields, and further orders in a field, a list and a oneof. */
function orderWith(
  fields: readonly Field[],
  dialect: object = { syntax: "proto3" },
  reservedRange: { start: number; end: number }[] = [],
): DescMessage {
  const nested = { type: Type.MESSAGE, typeName: ".Order" };
  const field = [
    ...fields.map((each, at) => ({ number: at + 1, type: Type.STRING, ...each })),
    { ...nested, name: "parent", number: 10 },
    { ...nested, name: "parts", number: 11, label: Label.REPEATED },
    { ...nested, name: "gift", number: 12, oneofIndex: 0 },
  ];
  const messageType = [{ name: "Order", field, reservedRange, oneofDecl: [{ name: "kind" }] }];
  const file = create(FileDescriptorProtoSchema, { name: "order.proto", messageType, ...dialect });
  return createFileRegistry(file, () => undefined).getMessage("Order") ?? expect.fail();
}

function echoing(input: DescMessage): Machine {
  return defineDatabase({ tables: {}, commands: { echo: { input, apply: (_, order) => order } } });
}

const [id, count] = [{ name: "id" }, { name: "count", type: Type.INT32 }];
const Old = orderWith([id, count]);
const Added = orderWith([id, count, { name: "note" }, { name: "tags", label: Label.REPEATED }]);
const leaf = { id: "a", count: 2 };
const tree = { ...leaf, parent: leaf, parts: [leaf], kind: { case: "gift", value: leaf } };

/** Returns what the leader's handler gets from a follower with another release. */
async function received(follower: DescMessage, leader: DescMessage, input: object): Promise<unknown> {
  await using cluster = await testCluster({ upgradeFrom: echoing(leader), machine: echoing(follower) });
  const caller = await cluster.upgrade(((await cluster.leader()).id % 3n) + 1n);
  return await caller.commands["echo"]?.(input);
}

test.each<[string, DescMessage]>([
  ["adds fields", Added],
  ["removes a field, and reserves its number", orderWith([id], undefined, [{ start: 2, end: 3 }])],
  ["renames a field", orderWith([{ name: "code" }, count])],
  ["widens a number", orderWith([id, { ...count, type: Type.INT64 }])],
  ["repeats a field", orderWith([{ ...id, label: Label.REPEATED }, count])],
])("an input evolves by the rules of protobuf if the leader's release %s", async (_, New) => {
  const order = create(Old, tree);
  expect(await received(Old, New, order)).toEqual(
    fromBinary(New, toBinary(Old, order), { readUnknownFields: false }),
  );
});

test("a follower passes on the fields that it does not know", async () => {
  const order = create(Added, { note: "new", parent: { note: "nested" } });
  expect(await received(Old, Added, fromBinary(Old, toBinary(Added, order)))).toEqual(order);
});

test("a message that was stored before a field was added gets its default as an input", async () => {
  expect(await received(Added, Added, create(Old, tree))).toEqual(create(Added, tree));
});

test("a message that fills most of an entry is accepted", async () => {
  const commands = { measure: { input: Old, apply: (_: unknown, order: object) => Object(order).id.length } };
  await using cluster = await testCluster({ machine: defineDatabase({ tables: {}, commands }) });
  for (const node of cluster.nodes)
    expect(await node.commands.measure(Object({ id: "x".repeat(1.4e6) }))).toBe(1.4e6);
});

test("a leader's burst of messages may fill most of its queue", async () => {
  const limits = { maxPendingProposalBytes: 4_000_000 };
  await using cluster = await testCluster({ machine: echoing(Old), limits });
  const { commands } = await cluster.leader();
  await commands["echo"]?.(leaf);
  const order = { id: "x".repeat(30_000) };
  const results = await Promise.all(Array.from({ length: 100 }, () => commands["echo"]?.(order)));
  expect(results).toEqual(Array(100).fill(create(Old, order)));
});

test("a request of version 0.4.0, which has only the names of fields, gets the defaults of added ones", async () => {
  await using cluster = await testCluster({ machine: echoing(Added), size: 1 });
  const { commands, raft } = await cluster.leader();
  await commands["echo"]?.({});
  const call = { session: "s".repeat(16), sequence: 1n, finishedBelow: 0n, knownRevision: 0n };
  const request = encodeCommand(
    { ...call, parsedBy: DATABASE_VERSION },
    0,
    "",
    "echo",
    encodeValue(create(Old, tree)),
  );
  const { result } = await cluster.run(raft.propose(request));
  expect(decodeValue(outcomeText(result).slice(Outcome.applied.length))).toEqual(create(Added, tree));
});

test("a leader whose schema is not protobuf gets the fields by name", async () => {
  const input = z.strictObject({ id: z.string(), count: z.number() });
  const upgradeFrom = defineDatabase({
    tables: {},
    commands: { echo: { input, apply: (_, order) => order } },
  });
  await using cluster = await testCluster({ upgradeFrom, machine: echoing(Old) });
  const caller = await cluster.upgrade(((await cluster.leader()).id % 3n) + 1n);
  expect(await caller.commands["echo"]?.(leaf)).toEqual(leaf);
});

test("a message that lacks a required field is refused", async () => {
  const input = UninterpretedOption_NamePartSchema;
  const machine = defineDatabase({ tables: {}, commands: { save: { input, apply: () => {} } } });
  await using cluster = await testCluster({ machine, size: 1 });
  await expect(cluster.node(1).commands.save(create(input, { namePart: "a" }))).rejects.toThrow(
    "required field not set",
  );
});

describe.each([{ syntax: "proto2" }, { syntax: "editions", edition: Edition.EDITION_2023 }])(
  "in $syntax",
  (dialect) => {
    const Order = orderWith([id, { ...count, defaultValue: "5" }], dialect);
    const order = () => create(Order, { id: "a", parts: [{ count: 1 }] });
    const plain = { id: "a", count: 5, parts: [{ id: "", count: 1 }] };

    test("a handler sees which fields of its input are set, also after the move from a durable machine", async () => {
      const apply = (_: unknown, input: ReturnType<typeof order>) => [
        Object(input).count,
        ...Order.fields.slice(0, 2).map((field) => isFieldSet(input, field)),
      ];
      const definition = { tables: {}, commands: { inspect: { input: Order, apply } } };
      const previous = defineDurableMachine(definition);
      const machine = defineDatabase({ ...definition, previous });
      await using cluster = await testCluster({ upgradeFrom: previous, machine, size: 1 });
      const node = await cluster.upgrade(1);
      await cluster.until(() => node.machine.ledger.isDatabase);
      for (const options of [{}, { idempotencyKey: "k" }, { idempotencyKey: "k" }])
        expect(await node.commands.inspect(order(), options)).toEqual([5, true, false]);
    });

    test("rows, results and changes have the defaults of unset fields", async () => {
      const machine = defineDatabase({
        tables: { orders: table<number, object>() },
        commands: {
          store: {
            input: Order,
            apply({ orders }, input) {
              orders.put(1, input);
              return input;
            },
          },
          wrapped: { input: z.custom<object>(), apply: (_, input) => input },
        },
        queries: { fresh: order },
      });
      await using cluster = await testCluster({ machine, size: 1 });
      const node = await cluster.leader();
      const feed = node.changes();
      expect(await node.commands.store(order())).toMatchObject(plain);
      expect((await cluster.run(feed.next())).value).toMatchObject({
        input: plain,
        rows: [{ value: plain }],
      });
      expect(await node.commands.wrapped({ order: order() })).toMatchObject({ order: plain });
      expect(await node.queries.fresh()).toMatchObject(plain);
    });
  },
);
