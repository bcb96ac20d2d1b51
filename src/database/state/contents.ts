// Lists the state of a typed machine for the comparison between replicas. The ledger is left out: it holds the messages of
// exceptions, which may differ between versions of a program or of Node.js.

import type { ContentRecord, StateContents } from "../../raft/runtime/ports/state-machine.js";
import { hash32 } from "../../util/hash32.js";
import { isObject } from "../protocol/values/object-kinds.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import { RecordKind } from "../records.js";
import { decodeKey } from "../tables/table-keys.js";
import type { PinnedRecords } from "./backend.js";
import { ObjectMap } from "./object-tables.js";
import { type Listing, PinnedValues } from "./pinned-values.js";

/** An object with at most this many values inside is one record. Whether it is shared or copied then makes no difference. */
const MAX_INLINE_VALUES = 32;
/** A longer path is shortened, or the paths of a linked list would take quadratic time. */
const MAX_PATH_CHARS = 300;
const IDENTIFIER = /^[a-z_$][\w$]*$/i;

type Child = readonly [path: string, value: unknown];

/** Lists the rows by their values instead of their stored text, which depends on the order in which a handler wrote the fields. */
export function tableContents({ records, release }: PinnedRecords): StateContents {
  return { records: rowRecords(records), release, format: "tables 2" };
}

/** Lists the records as they are, which is several times faster. It requires that every replica has received the same text. */
export function storedContents({ records, release }: PinnedRecords): StateContents {
  const describe = ([key, text]: ContentRecord): ContentRecord => [pathOf(String(key)), text];
  return { records, release, describe, format: "records 1" };
}

function pathOf(stored: string): string {
  if (stored[0] !== RecordKind.table) return JSON.stringify(stored);
  const nameEnd = stored.indexOf("\0");
  const key = inline(decodeKey(stored.slice(nameEnd + 1)), Number.POSITIVE_INFINITY, new PinnedValues());
  return `${stored.slice(1, nameEnd)}.get(${key})`;
}

function* rowRecords(rows: PinnedRecords["records"]): Generator<ContentRecord> {
  for (const [stored, text] of rows) {
    const path = pathOf(stored);
    // Only the objects in a row have an order to ignore.
    if (stored[0] === RecordKind.table && text.includes("{"))
      yield* valueRecords(path, decodeValue(text), MAX_INLINE_VALUES, new PinnedValues());
    else yield [path, text];
  }
}

/**
 * Lists a state in memory by paths such as `users.get("ann")`. It ignores what a correct `restore` may change: the order of fields
 * and of the entries of a Map or Set, and fields that are undefined.
 */
export function stateRecords(
  state: unknown,
  pin: PinnedValues = new PinnedValues(),
): Iterable<ContentRecord> {
  return valueRecords("state", state, 0, pin);
}

/** @param shape everything in the program that decides the form of the state. Other programs may hold the same data differently. */
export function formatOfValues(shape: readonly unknown[]): string {
  return `values 2 ${shape.map(String).join("\n")}`;
}

/** @param maxRootValues like `MAX_INLINE_VALUES`, for the root */
function* valueRecords(
  name: string,
  root: unknown,
  maxRootValues: number,
  pin: PinnedValues,
): Generator<ContentRecord> {
  const visited = new ObjectMap<true>();
  const stack: Iterator<Child>[] = [[[name, root] as const].values()];
  for (let top = stack.at(-1); top !== undefined; top = stack.at(-1)) {
    const next = top.next();
    if (next.done === true) {
      stack.pop();
      continue;
    }
    const [path, value] = next.value;
    const text = inline(value, value === root ? maxRootValues : MAX_INLINE_VALUES, pin);
    if (text !== undefined) yield [path, text];
    else if (isObject(value) && visited.get(value)) yield [path, "(shared with another place)"];
    else if (isObject(value)) {
      const listing = pin.listingOf(value);
      if (pin.mustRemember(value, stack.length)) visited.add(value, true);
      yield [path, `(${listing.kind})`];
      stack.push(childrenOf(sortedByName(listing), shortened(path), pin));
    }
  }
}

/** Makes the first visit of a shared object independent of the order of the fields. */
function sortedByName(listing: Listing): Listing {
  const { kind, keys, values } = listing;
  if (kind !== "object") return listing;
  const order = [...keys.keys()].sort((a, b) => (String(keys[a]) < String(keys[b]) ? -1 : 1));
  return { kind, keys: order.map((at) => keys[at]), values: order.map((at) => values[at]) };
}

function* childrenOf({ kind, keys, values }: Listing, path: string, pin: PinnedValues): Generator<Child> {
  let unnamed = 0;
  for (const [at, item] of values.entries()) {
    const key = keys[at];
    if (kind === "object") {
      const step = IDENTIFIER.test(String(key)) ? `.${key}` : `[${JSON.stringify(key)}]`;
      if (item !== undefined) yield [path + step, item];
    } else if (kind === "map") {
      const name = inline(key, MAX_INLINE_VALUES, pin);
      yield name === undefined ? [`${path}[${unnamed++}]`, [key, item]] : [`${path}.get(${name})`, item];
    } else {
      const name = kind === "set" ? inline(item, MAX_INLINE_VALUES, pin) : undefined;
      yield name === undefined ? [`${path}[${unnamed++}]`, item] : [`${path}.has(${name})`, true];
    }
  }
}

function shortened(path: string): string {
  if (path.length <= MAX_PATH_CHARS) return path;
  return `${path.slice(0, MAX_PATH_CHARS / 2)}…${(hash32(path) >>> 0).toString(16)}`;
}

/** Returns a value as canonical text, or undefined if it contains more than `maxValues` others. */
function inline(root: unknown, maxValues: number, pin: PinnedValues): string | undefined {
  let left = maxValues;
  const textOf = (value: unknown): string => {
    if (typeof value === "string") return JSON.stringify(value);
    if (typeof value === "bigint") return `${value}n`;
    if (!isObject(value)) return String(value);
    if (left < 0) return "";
    const { kind, keys, values } = pin.listingOf(value);
    if (kind === "date") return `Date(${(values[0] as Date).getTime()})`;
    if (kind === "bytes") return `0x${Buffer.from(values[0] as Uint8Array).toString("hex")}`;
    const parts: string[] = [];
    for (const [at, item] of values.entries()) {
      if (kind === "object" && item === undefined) continue;
      left -= 1;
      if (left < 0) return "";
      parts.push(keys.length === 0 ? textOf(item) : `${textOf(keys[at])}:${textOf(item)}`);
    }
    if (kind === "array") return `[${parts.join(",")}]`;
    return `${kind === "object" ? "" : kind}{${parts.sort().join(",")}}`;
  };
  const text = textOf(root);
  return left < 0 ? undefined : text;
}
