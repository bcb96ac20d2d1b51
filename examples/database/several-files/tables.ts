import { table, type WritableTables } from "raft-node";

export const tables = { stock: table<string, number>() };
export type Tables = WritableTables<typeof tables>;
