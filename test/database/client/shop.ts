// A database with listed and unlisted parts, and real nodes that serve it. Whatever must stay private contains "secret".

import { UninterpretedOption_NamePartSchema, UninterpretedOptionSchema } from "@bufbuild/protobuf/wkt";
import { onTestFinished } from "vitest";
import { z } from "zod";
import { type ClusterTransportOptions, connectDatabase } from "../../../src/client.js";
import { defineDatabase, type EmbedMachineOptions, type ExposeConfig, table } from "../../../src/index.js";
import { addressesFor, quickOptions, startNode, type TestAddress } from "../../support/nodes.js";

export const PATIENT = { deadlineMs: 60_000 };

export const shop = defineDatabase({
  tables: {
    stock: table<string, number>(),
    notes: table<string, unknown>(),
    secrets: table<string, string>(),
  },
  commands: {
    add: {
      input: z.object({ item: z.string(), count: z.number().int() }),
      apply({ stock, secrets }, { item, count }, { reject }) {
        const total = (stock.get(item) ?? 0) + count;
        if (total < 0) return reject("soldOut", `${item} is sold out`, { missing: BigInt(-total) });
        stock.put(item, total);
        secrets.put(item, "secret margin");
        return total;
      },
    },
    note: {
      input: z.unknown(),
      apply({ notes }, value) {
        notes.put("last", value);
        return value;
      },
    },
    drop: { input: z.string(), apply: ({ stock }, item) => void stock.delete(item) },
    option: { input: UninterpretedOptionSchema, apply: (_, option) => ({ ...option }) },
    crash: {
      apply() {
        throw new Error("secret of a handler");
      },
    },
    secretRestock: {
      input: z.object({ item: z.string(), password: z.string() }),
      apply({ stock }, { item }) {
        stock.put(item, 100);
        return "secret receipt";
      },
    },
    secretOnly: { input: z.string(), apply: ({ secrets }, text) => secrets.put("secret key", text) },
  },
  queries: {
    count: ({ stock }, item: string) => stock.get(item),
    note: ({ notes }) => notes.get("last"),
    part: (_, part: { namePart: string }) => part.namePart,
    broken: (): number => {
      throw new Error("secret of a query");
    },
    secrets: ({ secrets }) => [...secrets.range()],
  },
  backfills: { secretFill: { table: "stock", apply: () => {} } },
  changeHistory: { maxChanges: 50 },
});

export const expose: ExposeConfig<typeof shop> = {
  commands: ["add", "note", "drop", "option", "crash"],
  queries: {
    count: { input: z.string() },
    note: {},
    part: { input: UninterpretedOption_NamePartSchema },
    broken: {},
  },
  changes: { tables: ["stock", "notes"], rowsOnly: false },
};

type ShopOptions = Partial<EmbedMachineOptions<typeof shop>>;

/** Starts one node of `members`. */
export function startShopNode(at: TestAddress, members: readonly TestAddress[], options: ShopOptions = {}) {
  return startNode(at, { ...quickOptions(members), clusterId: "shop", machine: shop, expose, ...options });
}

/** Starts a cluster of one node, and a client. */
export async function startShop(options: ShopOptions = {}) {
  const [at] = await addressesFor(1);
  return {
    replica: await startShopNode(at, [at], options),
    address: at.address,
    db: connectShop([at.address]),
  };
}

export function connectShop(endpoints: readonly string[], options: Partial<ClusterTransportOptions> = {}) {
  const db = connectDatabase<typeof shop>({ endpoints, clusterId: "shop", ...PATIENT, ...options });
  onTestFinished(() => db.close());
  return db;
}
