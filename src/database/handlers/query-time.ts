// Gives a query the time of its group. The process's own clock may be wrong, and is not the simulated one in a test.

/** Queries are synchronous, so one variable serves all of them. */
let timeOfQuery: (() => number) | undefined;

/**
 * Returns the time that `now` would have in a command, in milliseconds since 1970. It does not change while the query runs, and is
 * simulated in a test cluster.
 *
 * @example
 * queries: { isValid: ({ expiries }, key: string) => (expiries.get(key) ?? 0) > queryTime() }
 *
 * @throws TypeError outside a query
 */
export function queryTime(): number {
  if (timeOfQuery !== undefined) return timeOfQuery();
  throw new TypeError("queryTime can be called only inside a query: a handler has now in its third argument");
}

export function withQueryTime<T>(time: () => number, query: () => T): T {
  const outer = timeOfQuery;
  timeOfQuery = time;
  try {
    return query();
  } finally {
    timeOfQuery = outer;
  }
}
