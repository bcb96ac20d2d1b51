import { defineDatabase } from "raft-node";
import { changeStock } from "./stock.js";
import { tables } from "./tables.js";

export const machine = defineDatabase({ tables, commands: { changeStock } });
