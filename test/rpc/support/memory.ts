// A memory budget for tests that build parts of a listener themselves.

import { SILENT } from "../../../src/raft/runtime/options.js";
import { type ConnectionMemory, MemoryBudget } from "../../../src/rpc/memory/memory-budget.js";

export function budgetOf(maxBytes = Number.POSITIVE_INFINITY): MemoryBudget {
  return new MemoryBudget({ maxBytes, minShareBytes: 0, logger: SILENT });
}

export function connectionMemory(budget = budgetOf()): ConnectionMemory {
  return budget.connect("192.0.2.7", () => undefined);
}
