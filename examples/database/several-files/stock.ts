import type { CommandContext } from "raft-node";
import { z } from "zod";
import type { Tables } from "./tables.ts";

const Change = z.strictObject({ product: z.string(), by: z.number().int() });

export const changeStock = {
  input: Change,
  apply({ stock }: Tables, { product, by }: z.output<typeof Change>, { reject }: CommandContext) {
    const left = (stock.get(product) ?? 0) + by;
    if (left < 0) return reject("soldOut");
    stock.put(product, left);
    return left;
  },
};
