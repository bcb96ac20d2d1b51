// A copy of a state as sorted `path = value` lines, so that two states can be compared and their differences named. It ignores what
// a correct snapshot may change: the order of keys, prototypes, and fields that are undefined.

import { EventEmitter } from "node:events";
import { types } from "node:util";
import { deserialize } from "node:v8";
import { parseJson } from "../../util/json.js";

/** One line for each value. Equal states have equal views. */
export type StateView = string;

const SEPARATOR = "\t";
export const MAX_DIFFERENCES = 5;
const MAX_SHOWN_CHARS = 120;
/** The first byte of the output of `v8.serialize`. */
const V8_HEADER = 0xff;
const EMITTER_FIELDS: ReadonlySet<string> = new Set(Object.keys(new EventEmitter()));

/** @param roots the values to compare, by the name that their paths start with */
export function viewOf(roots: Readonly<Record<string, unknown>>): StateView {
  return Object.entries(roots)
    .flatMap(([name, value]) => linesOf(name, value, new Set()))
    .join("\n");
}

/** Decodes the usual formats, because equal states can have different bytes in them. */
export function decodeSnapshot(body: Buffer): unknown {
  try {
    return body[0] === V8_HEADER ? deserialize(body) : parseJson(body.toString());
  } catch {
    return body;
  }
}

/** Returns one line for each of the first differences. */
export function differences(expected: StateView, actual: StateView): string[] {
  const left = valuesOf(expected);
  const right = valuesOf(actual);
  const all = [...new Set([...left.keys(), ...right.keys()])].filter(
    (path) => left.get(path) !== right.get(path),
  );
  // Differences in the snapshot only repeat those in the state.
  const inState = all.filter((path) => !path.startsWith("snapshot"));
  const paths = inState.length > 0 ? inState : all;
  const lines = paths
    .slice(0, MAX_DIFFERENCES)
    .map((path) => difference(path, left.get(path), right.get(path)));
  return paths.length > lines.length ? [...lines, `and ${paths.length - lines.length} more`] : lines;
}

export function difference(path: string, expected = "(missing)", actual = "(missing)"): string {
  let common = 0;
  while (common < expected.length && expected[common] === actual[common]) common += 1;
  const from = common < MAX_SHOWN_CHARS - 20 ? 0 : common - 20;
  const show = (value: string): string => shortened(from > 0 ? `…${value.slice(from)}` : value);
  return `${shortened(path)}: ${show(expected)} vs ${show(actual)}`;
}

export function shortened(text: string): string {
  return text.length > MAX_SHOWN_CHARS ? `${text.slice(0, MAX_SHOWN_CHARS)}…` : text;
}

function valuesOf(view: StateView): Map<string, string> {
  const lines = view.split("\n").filter((line) => line !== "");
  return new Map(lines.map((line) => [pathOf(line), line.slice(line.indexOf(SEPARATOR) + 1)]));
}

/** Returns the whole line if it has no value. */
export function pathOf(line: string): string {
  const end = line.indexOf(SEPARATOR);
  return end < 0 ? line : line.slice(0, end);
}

function linesOf(path: string, value: unknown, ancestors: Set<object>): string[] {
  if (value === undefined || typeof value === "function") return [];
  if (typeof value !== "object" || value === null) return [path + SEPARATOR + primitiveText(value)];
  if (ancestors.has(value)) return [`${path}${SEPARATOR}(circular)`];
  if (types.isDate(value)) return [`${path}${SEPARATOR}Date(${value.getTime()})`];
  if (types.isAnyArrayBuffer(value)) return linesOf(path, new Uint8Array(value), ancestors);
  if (ArrayBuffer.isView(value)) {
    const bytes = Buffer.from(value.buffer, value.byteOffset, value.byteLength);
    return [`${path}${SEPARATOR}bytes ${JSON.stringify(bytes.toString("latin1"))}`];
  }
  // Emitters and loggers inside a state belong to one node.
  if (value instanceof EventEmitter && ancestors.size > 0) return [];
  ancestors.add(value);
  const [kind, children] = childrenOf(value, ancestors);
  const lines = children.flatMap(([step, child]) => linesOf(path + step, child, ancestors));
  ancestors.delete(value);
  return [path + SEPARATOR + kind, ...lines];
}

type Child = readonly [step: string, value: unknown];

function childrenOf(value: object, ancestors: Set<object>): [kind: string, children: Child[]] {
  if (Array.isArray(value)) return ["an array", value.map((item, at) => [`[${at}]`, item])];
  if (types.isMap(value)) {
    return [
      "a Map",
      sorted([...value].map(([key, item]) => [`.get(${keyText(key, ancestors)})`, item ?? String(item)])),
    ];
  }
  if (types.isSet(value)) {
    const items = [...value].filter((item) => typeof item !== "function");
    return ["a Set", sorted(items.map((item) => [`.has(${keyText(item, ancestors)})`, true]))];
  }
  const fields = Object.entries(value).filter(
    ([key]) => !(value instanceof EventEmitter && EMITTER_FIELDS.has(key)),
  );
  const step = (key: string): string =>
    /^[a-z_$][\w$]*$/i.test(key) ? `.${key}` : `[${JSON.stringify(key)}]`;
  return ["an object", sorted(fields.map(([key, item]) => [step(key), item]))];
}

function keyText(key: unknown, ancestors: Set<object>): string {
  if (typeof key !== "object" || key === null) return primitiveText(key);
  const isTuple = Array.isArray(key) && key.every((part) => typeof part !== "object");
  if (isTuple) return `[${key.map(primitiveText).join(", ")}]`;
  return linesOf("", key, ancestors).join(", ").replaceAll(SEPARATOR, " ").trim();
}

function sorted(children: Child[]): Child[] {
  return children.sort(([a], [b]) => (a < b ? -1 : Number(a > b)));
}

function primitiveText(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value);
  return typeof value === "bigint" ? `${value}n` : String(value);
}
