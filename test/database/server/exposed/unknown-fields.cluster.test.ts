// A remote call whose input has a field that the node's release lacks.

import { UninterpretedOptionSchema } from "@bufbuild/protobuf/wkt";
import { expect, onTestFinished, test } from "vitest";
import { z } from "zod";
import { connectDatabase } from "../../../../src/client.js";
import { defineDatabase, table } from "../../../../src/index.js";
import { startCluster } from "../../../support/nodes.js";
import { PATIENT } from "../../client/shop.js";

const input = z.object({ filter: z.object({ tenant: z.string() }) });
const machine = defineDatabase({
  tables: { rows: table<string, number>() },
  commands: {
    purge: { input, apply: () => "all" },
    name: { input: UninterpretedOptionSchema, apply: () => "named" },
  },
  queries: { list: (_, _input: z.infer<typeof input>) => "all" },
  views: { all: (_: z.infer<typeof input>) => ({ rows: {} }) },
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
  for (const call of await callsTo(true)) await call();
});
