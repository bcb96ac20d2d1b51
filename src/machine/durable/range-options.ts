// Reads the argument of `range`. JavaScript can pass anything, and the layers below must all see the same values.

/** The options of one range. The table validates the keys when it encodes them. */
export interface CheckedRange {
  readonly prefix: unknown;
  readonly start: unknown;
  readonly end: unknown;
  readonly reverse: boolean;
  readonly limit: number;
}

const OPTION_NAMES: ReadonlySet<string> = new Set(["prefix", "start", "end", "reverse", "limit"]);

/**
 * Reads each option once.
 * @param onIgnored is told what has no effect, which often means that the range selects the whole table
 * @throws TypeError if the options are null, or the limit is invalid
 */
export function readRangeOptions(options: unknown, onIgnored: (problem: string) => void): CheckedRange {
  if (options === null) throw new TypeError("the options of range must be an object, but are null");
  const problem = ignoredIn(options);
  if (problem !== undefined) onIgnored(problem);
  const { prefix, start, end, reverse, limit: givenLimit }: Partial<CheckedRange> = Object(options);
  const limit = givenLimit ?? Number.POSITIVE_INFINITY;
  if (!(limit >= 0)) throw new TypeError(`limit must be 0 or more, but is ${limit}`);
  return { prefix, start, end, reverse: Boolean(reverse), limit };
}

function ignoredIn(options: unknown): string | undefined {
  if (typeof options !== "object" || Array.isArray(options)) {
    const kind = Array.isArray(options) ? "an array" : `a ${typeof options}`;
    return `range takes an object, as in range({ prefix }), but got ${kind}`;
  }
  for (const name in options) {
    if (!OPTION_NAMES.has(name))
      return `range has no option ${JSON.stringify(name)}: its options are prefix, start, end, reverse and limit`;
  }
  return undefined;
}
