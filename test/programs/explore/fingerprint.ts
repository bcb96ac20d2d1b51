// Decides when two nodes are in the same state. Every field counts unless it is listed here, so a field that is added to the core
// cannot make the search skip states. scripts/explore.mjs renames the core's private fields from `#name` to `$name`, because the
// inspector, through which other tests read them, is too slow for a search.

const IGNORED: ReadonlySet<string> = new Set([
  // Constants and caches.
  ...["$typeName", "settings", "scenario", "randomInt", "$scratch", "$sortedIds", "$union"],
  // References to what is reached on another path. The storage holds the disk's entries and those of the pending writes.
  ...["$raft", "$log", "storage"],
  // The numbers of Readys. Only their order matters.
  ...["number", "$lastNumber", "$stored", "$reported"],
]);

export function fingerprint(value: unknown): string {
  if (typeof value === "function" || value === undefined) return "";
  if (typeof value !== "object" || value === null) return String(value);
  let text = "(";
  if (Array.isArray(value) || value instanceof Uint8Array || value instanceof Map || value instanceof Set) {
    for (const item of value) text += `${fingerprint(item)},`;
  } else {
    for (const name in value) if (!IGNORED.has(name)) text += `${fingerprint(Reflect.get(value, name))},`;
  }
  return `${text})`;
}

const numbers = new Map<string, number>();

/** Gives equal texts the same small number, which keeps the keys of millions of states short. */
export function numberOf(text: string): number {
  const known = numbers.get(text);
  if (known !== undefined) return known;
  numbers.set(text, numbers.size);
  return numbers.size - 1;
}
