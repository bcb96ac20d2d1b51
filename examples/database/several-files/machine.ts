import { defineDatabase } from "raft-node";
import { changeStock } from "./stock.ts";
import { tables } from "./tables.ts";

export const machine = defineDatabase({ tables, commands: { changeStock } });
