// Reads the argument of `range`. JavaScript can pass anything, and the layers below must all see the same values.

/** The options of one range. The table validates the keys when it encodes them. */
export interface CheckedRange {
  readonly prefix: unknown;
  readonly start: unknown;
  readonly end: unknown;
  readonly reverse: boolean;
  readonly limit: number;
}

export interface CheckedPage extends CheckedRange {
  readonly after: unknown;
}

const OPTIONS = ["prefix", "start", "end", "reverse", "limit"];
const DATABASE_OPTIONS = ["after", ...OPTIONS];

/**
 * Reads each option once.
 * @param onIgnored is told what has no effect, which often means that the range selects the whole table
 * @throws TypeError if the options are null, or the limit is invalid
 */
export function readRangeOptions(options: unknown, onIgnored: (problem: string) => void): CheckedRange {
  const problem = ignoredIn(options, OPTIONS, "range");
  if (problem !== undefined) onIgnored(problem);
  return readKnown(options);
}

/** Reads the options of a range in a database. @throws TypeError if one is unknown or invalid */
export function readStrictRangeOptions(
  options: unknown,
  method: string,
  names: readonly string[] = DATABASE_OPTIONS,
): CheckedPage {
  const problem = ignoredIn(options, names, method);
  if (problem !== undefined) throw new TypeError(problem);
  const { prefix, start, end, reverse, limit } = readKnown(options);
  return { prefix, start, end, reverse, limit, after: Object(options).after };
}

function readKnown(options: unknown): CheckedRange {
  const { prefix, start, end, reverse, limit: givenLimit }: Partial<CheckedRange> = Object(options);
  const limit = givenLimit ?? Number.POSITIVE_INFINITY;
  if (!(limit >= 0)) throw new TypeError(`limit must be 0 or more, but is ${limit}`);
  return { prefix, start, end, reverse: Boolean(reverse), limit };
}

function ignoredIn(options: unknown, names: readonly string[], method: string): string | undefined {
  if (options === null) throw new TypeError(`the options of ${method} must be an object, but are null`);
  if (typeof options !== "object" || Array.isArray(options)) {
    const kind = Array.isArray(options) ? "an array" : `a ${typeof options}`;
    const example = method === "scan" ? "scan(table, { prefix })" : `${method}({ prefix })`;
    return `${method} takes an object, as in ${example}, but got ${kind}`;
  }
  for (const name in options) {
    if (!names.includes(name))
      return `${method} has no option ${JSON.stringify(name)}: its options are ${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;
  }
  return undefined;
}
