// A remote call whose input has a field that the node's release lacks.

import { UninterpretedOptionSchema } from "@bufbuild/protobuf/wkt";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { connectDatabase } from "../../../../src/client.js";
import { defineDatabase, table } from "../../../../src/index.js";
import { startCluster } from "../../../support/nodes.js";
import { PATIENT } from "../../client/shop.js";

const input = z.object({ filter: z.object({ tenant: z.string() }) });
const selectAll = vi.fn((_: z.infer<typeof input>) => ({ rows: {} }));
const machine = defineDatabase({
  tables: { rows: table<string, number>() },
  commands: {
    purge: { input, apply: (_, given) => given },
    name: { input: UninterpretedOptionSchema, apply: (_, { name }) => name.map((each) => Object.keys(each)) },
  },
  queries: { list: (_, given: z.infer<typeof input>) => given },
  views: { all: selectAll },
});
const filter = { tenant: "acme", before: 10 };
const part = { namePart: "a", isExtension: false, before: 10 };

/** Returns a command of each kind of schema, a query and a view, each with the field `before`. */
async function callsTo(dropsUnknownFields: boolean | undefined): Promise<(() => Promise<unknown>)[]> {
  const { endpoints } = await startCluster(1, {
    machine,
    expose: {
      commands: ["purge", "name"],
      queries: { list: { input } },
      views: { all: { input } },
      dropsUnknownFields,
    },
  });
  const db = connectDatabase<typeof machine>({ endpoints, ...PATIENT });
  onTestFinished(() => db.close());
  return [
    () => db.commands.purge({ filter }),
    () => db.commands.name({ name: [part] }),
    () => db.queries.list({ filter }),
    async () => (await db.views.all({ filter })).close(),
  ];
}

test("a command, a query and a view are refused if their schema would drop a field", async () => {
  for (const call of await callsTo(undefined)) {
    await expect(call()).rejects.toMatchObject({
      code: "invalidArgument",
      message: expect.stringMatching(/has no field "(filter\.)?before"/),
    });
  }
});

test("with dropsUnknownFields, they run without the field", async () => {
  const [purge, name, list, view] = await callsTo(true);
  const kept = { filter: { tenant: "acme" } };
  expect(await purge?.()).toEqual(kept);
  expect(await name?.()).toEqual([["$typeName", "namePart", "isExtension"]]);
  expect(await list?.()).toEqual(kept);
  await view?.();
  expect(selectAll.mock.lastCall?.[0]).toEqual(kept);
});
