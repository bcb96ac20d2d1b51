// Lists the state of a typed machine for the comparison between replicas. The ledger is left out: it holds the messages of
// exceptions, which may differ between versions of a program or of Node.js.

import type { ContentRecord, StateContents } from "../node/ports.js";
import { hash32 } from "../util/hash32.js";
import type { PinnedRecords } from "./backend.js";
import { decodeKey } from "./durable/table-keys.js";
import { kindOf } from "./object-kinds.js";

/** An object with at most this many values inside is one record. Whether it is shared or copied then makes no difference. */
const MAX_INLINE_VALUES = 32;
/** A longer path is shortened, or the paths of a linked list would take quadratic time. */
const MAX_PATH_CHARS = 300;
const IDENTIFIER = /^[a-z_$][\w$]*$/i;

type Child = readonly [path: string, value: unknown];

/** @param pinned the records of the tables */
export function tableContents({ records, release }: PinnedRecords): StateContents {
  return { records, release, format: "tables 1", describe: describeRow };
}

function describeRow([key, value]: ContentRecord): ContentRecord {
  const stored = String(key);
  const nameEnd = stored.indexOf("\0");
  return [
    `${stored.slice(1, nameEnd)}.get(${inline(decodeKey(stored.slice(nameEnd + 1)), Number.POSITIVE_INFINITY)})`,
    value,
  ];
}

/**
 * Lists a state in memory by paths such as `users.get("ann")`. It ignores what a correct `restore` may change: the order of fields
 * and of the entries of a Map or Set, and fields that are undefined.
 * @param shape everything in the program that decides the form of the state. Other programs may hold the same data differently.
 */
export function valueContents(state: unknown, shape: readonly unknown[]): StateContents {
  return { records: valueRecords(state), format: `values 1 ${shape.map(String).join("\n")}` };
}

function* valueRecords(root: unknown): Generator<ContentRecord> {
  const visited = new Set<unknown>();
  const stack: Iterator<Child>[] = [[["state", root] as const].values()];
  for (let top = stack.at(-1); top !== undefined; top = stack.at(-1)) {
    const next = top.next();
    if (next.done === true) {
      stack.pop();
      continue;
    }
    const [path, value] = next.value;
    const text = inline(value, value === root ? 0 : MAX_INLINE_VALUES);
    if (text !== undefined) yield [path, text];
    else if (visited.has(value)) yield [path, "(shared with another place)"];
    else if (typeof value === "object" && value !== null) {
      visited.add(value);
      yield [path, `(${kindOf(value)})`];
      stack.push(childrenOf(value, shortened(path), value === root));
    }
  }
}

/** @param isSorted makes the first visit of a shared object independent of the order of the fields */
function* childrenOf(value: object, path: string, isSorted: boolean): Generator<Child> {
  const kind = kindOf(value);
  let at = 0;
  if (kind === "object") {
    const names = Object.keys(value);
    for (const name of isSorted ? names.sort() : names) {
      const field: unknown = Reflect.get(value, name);
      const step = IDENTIFIER.test(name) ? `.${name}` : `[${JSON.stringify(name)}]`;
      if (field !== undefined) yield [path + step, field];
    }
  } else if (kind === "map") {
    for (const [key, item] of value as Map<unknown, unknown>) {
      const name = inline(key, MAX_INLINE_VALUES);
      if (name === undefined) yield [`${path}[${at++}]`, [key, item]];
      else yield [`${path}.get(${name})`, item];
    }
  } else {
    for (const item of value as Iterable<unknown>) {
      const name = kind === "set" ? inline(item, MAX_INLINE_VALUES) : undefined;
      yield name === undefined ? [`${path}[${at++}]`, item] : [`${path}.has(${name})`, true];
    }
  }
}

function shortened(path: string): string {
  if (path.length <= MAX_PATH_CHARS) return path;
  return `${path.slice(0, MAX_PATH_CHARS / 2)}…${(hash32(path) >>> 0).toString(16)}`;
}

/** Returns a value as canonical text, or undefined if it contains more than `maxValues` others. */
function inline(root: unknown, maxValues: number): string | undefined {
  let left = maxValues;
  const textOf = (value: unknown): string => {
    if (typeof value === "string") return JSON.stringify(value);
    if (typeof value === "bigint") return `${value}n`;
    if (typeof value !== "object" || value === null) return String(value);
    const kind = kindOf(value);
    if (kind === "date") return `Date(${(value as Date).getTime()})`;
    if (kind === "bytes") return `0x${Buffer.from(value as Uint8Array).toString("hex")}`;
    if (left < 0) return "";
    const parts: string[] = [];
    for (const item of kind === "object" ? Object.keys(value) : (value as Iterable<unknown>)) {
      const field: unknown = kind === "object" ? Reflect.get(value, String(item)) : item;
      if (kind === "object" && field === undefined) continue;
      left -= 1;
      if (left < 0) return "";
      parts.push(kind === "object" ? `${textOf(item)}:${textOf(field)}` : textOf(field));
    }
    if (kind === "array") return `[${parts.join(",")}]`;
    return `${kind === "object" ? "" : kind}{${parts.sort().join(",")}}`;
  };
  const text = textOf(root);
  return left < 0 ? undefined : text;
}
