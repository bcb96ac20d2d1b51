// Notices that `expose.authorize` has set a field which the input's schema drops or does not know, so that it restricts nobody.
// A schema may have side effects, so it runs again only if its definition does not show that it declares the field.

import { tryAsync } from "../../../util/try-async.js";
import type { InputCodec } from "../../input/input.js";
import type { CompiledCommand } from "../../machine.js";
import { isObject } from "../../protocol/values/object-kinds.js";
import { type EncodedCopy, encodeValue } from "../../protocol/values/plain-data.js";
import { copyWith, type HookField, setsOnly, valueAt, watchedCopy } from "./hook-fields.js";

export type InputParser = Pick<CompiledCommand, "schema" | "message">;

export interface DroppedField {
  readonly path: readonly string[];
  /** What the schema does with the field. */
  readonly verb: "drops" | "does not declare";
}

/** Plain data that hardly any declared field accepts. */
const PROBE = new Set([1n, "probe"]);
/** Each costs a run of the schema. A hook that renames its caller's fields may set any number. */
const MAX_PROBED_FIELDS = 8;

export async function findDroppedField(
  { schema, message }: InputParser,
  sent: unknown,
  allowed: unknown,
): Promise<DroppedField | undefined> {
  const isDeclared = (path: readonly string[]): boolean => schema.declares?.(path) === true;
  if (setsOnly(isDeclared, sent, allowed)) return undefined;
  const { copy, fields } = watchedCopy(allowed, sent, message !== undefined);
  const doubtful = fields.filter(({ path }) => !isDeclared(path));
  if (doubtful.length === 0) return undefined;
  // If the schema refuses the input, the call reports that itself.
  return findDropped(schema, allowed, copy, doubtful).catch(() => undefined);
}

/** @param watched a copy of `allowed`, whose getters record which of the fields are read */
async function findDropped(
  schema: InputCodec,
  allowed: unknown,
  watched: unknown,
  fields: readonly HookField[],
): Promise<DroppedField | undefined> {
  const output = await (schema.encodeAndCopy ?? schema.encode)(watched);
  const unread = fields.find(({ isRead }) => !isRead);
  if (unread !== undefined) return { path: unread.path, verb: "drops" };
  if (!isObject(output) || !("text" in output)) return undefined;
  for (const { path, value } of fields.slice(0, MAX_PROBED_FIELDS)) {
    const isInOutput = valueAt(output.copy, path) !== undefined;
    if (isInOutput && (await isKeptAsUnknown(schema, allowed, path)))
      return { path, verb: "does not declare" };
    const isLost = !isInOutput && !hasMoved(value, allowed, output);
    if (isLost && (await probe(schema, allowed, [path]))?.text === output.text)
      return { path, verb: "drops" };
  }
  return undefined;
}

/**
 * A schema that keeps unknown keys, as ArkType's do, treats the hook's field like an invented one. Below the top, a schema may accept
 * anything on purpose, as for a field of metadata.
 */
async function isKeptAsUnknown(
  schema: InputCodec,
  allowed: unknown,
  path: readonly string[],
): Promise<boolean> {
  if (path.length > 1) return false;
  const paths = [path, [`${path[0]}'`]];
  const output = await probe(schema, allowed, paths);
  return paths.every((each) => valueAt(output?.copy, each) instanceof Set);
}

/** Whether a transform has put the value into another place. */
function hasMoved(value: unknown, input: unknown, output: EncodedCopy): boolean {
  const timesIn = (text: string): number => text.split(encodeValue(value)).length;
  return timesIn(output.text) >= timesIn(encodeValue(input));
}

/**
 * Runs the schema with `PROBE` in these fields. A union or a preprocess that reads a field and then drops it returns the same as
 * before, unlike a transform. Resolves with undefined if the schema refuses that input.
 */
function probe(
  schema: InputCodec,
  allowed: unknown,
  paths: readonly (readonly string[])[],
): Promise<EncodedCopy | undefined> {
  const input = copyWith(allowed, paths, () => new Set(PROBE));
  if (input === undefined) return Promise.resolve(undefined);
  return tryAsync(async () => schema.encodeAndCopy?.(input)).catch(() => undefined);
}
