// Notices a hook that writes `{ tenant, ...input }`, where a caller's tenant would replace its own. The order of the fields clears
// most correct hooks. Any other is asked again, as if the caller had sent that field, so that already an honest call fails.

import { tryAsync } from "../../../util/try-async.js";
import { type Fields, isObject } from "../../protocol/values/object-kinds.js";
import { copyWith, isRecord, valueAt } from "./hook-fields.js";

type Path = readonly string[];

/** Runs the hook with another input, and returns its result. */
type AskAgain = (input: unknown) => unknown;

/** An object that the hook has built in the place of one of its caller's. */
interface Rebuilt {
  readonly path: Path;
  readonly sent: Fields;
  readonly allowed: Fields;
}

const TYPE_NAME = "$typeName";
const MADE_UP = "raft-node checks whether a caller can set this field";
/** A hook may derive the names of fields from its caller's data. */
const MAX_KNOWN_FIELDS = 1_000;
const MAX_NAME_LENGTH = 300;

export class OverridableFields {
  /** Whether a caller's value replaces the hook's, by the subject and the path of the field. */
  readonly #isOverridable = new Map<string, boolean>();

  /** Resolves with a field of the hook's input that a caller can set. @param given the object that the hook has received */
  async find(
    subject: string,
    { sent = {}, given, allowed }: Record<"sent" | "given" | "allowed", unknown>,
    askAgain: AskAgain,
  ): Promise<string | undefined> {
    // An input that the hook has changed in place was not spread, but its fields may have been.
    const objects = rebuiltObjects(sent, allowed, []).filter((object) => object.allowed !== given);
    const keyOf = (path: Path): string => `${subject} ${path.join(".")}`;
    const early = objects.flatMap(earlyFields);
    const room = MAX_KNOWN_FIELDS - this.#isOverridable.size;
    const untried = early
      .filter((path) => isShort(path) && !this.#isOverridable.has(keyOf(path)))
      .slice(0, room);
    // Other calls do not wait for the result, because the hook may hang.
    for (const path of untried) this.#isOverridable.set(keyOf(path), false);
    for (const path of await spreadAmong(untried, sent, askAgain)) this.#isOverridable.set(keyOf(path), true);
    const suspects = [...early, ...objects.flatMap(unchangedFields)];
    return suspects.find((path) => this.#isOverridable.get(keyOf(path)))?.join(".");
  }
}

function isShort(path: Path): boolean {
  return path.join(".").length <= MAX_NAME_LENGTH;
}

/** The first item of an array stands for all. */
function rebuiltObjects(sent: unknown, allowed: unknown, path: Path): Rebuilt[] {
  if (sent === allowed || !isObject(sent) || !isShort(path)) return [];
  if (Array.isArray(sent) && Array.isArray(allowed))
    return rebuiltObjects(sent[0], allowed[0], [...path, "0"]);
  if (!isRecord(sent) || !isRecord(allowed)) return [];
  const inner = Object.keys(sent).flatMap((name) =>
    rebuiltObjects(sent[name], allowed[name], [...path, name]),
  );
  return [{ path, sent, allowed }, ...inner];
}

/** Returns the hook's fields that may stand before a spread of the input. An empty input leaves no trace of where it was spread. */
function earlyFields({ path, sent, allowed }: Rebuilt): Path[] {
  const names = Object.keys(allowed);
  // A protobuf message begins with the name of its type, and has the fields that its caller has omitted too.
  if (Object.keys(sent)[0] === TYPE_NAME && names.includes(TYPE_NAME))
    return names.slice(0, names.indexOf(TYPE_NAME)).map((name) => [...path, name]);
  const values = new Set(Object.values(sent));
  const end = values.size === 0 ? names.length : names.findLastIndex((name) => Object.hasOwn(sent, name));
  // A field with a value of the caller was only renamed, and an undefined one restricts nobody.
  const isOfHook = (name: string): boolean =>
    !Object.hasOwn(sent, name) && allowed[name] !== undefined && !values.has(allowed[name]);
  return names
    .slice(0, Math.max(0, end))
    .filter(isOfHook)
    .map((name) => [...path, name]);
}

function unchangedFields({ path, sent, allowed }: Rebuilt): Path[] {
  return Object.keys(sent)
    .filter((name) => allowed[name] === sent[name])
    .map((name) => [...path, name]);
}

/** A spread lets even `undefined` through, unlike a default that the hook grants on purpose, as in `input.limit ?? 50`. */
async function spreadAmong(paths: readonly Path[], sent: unknown, askAgain: AskAgain): Promise<Path[]> {
  const replaceable = await passingAmong(paths, MADE_UP, sent, askAgain);
  return passingAmong(replaceable, undefined, sent, askAgain);
}

/** Returns the fields in which the hook allows a caller's `value`. A hook that refuses the value has checked it. */
async function passingAmong(
  paths: readonly Path[],
  value: unknown,
  sent: unknown,
  askAgain: AskAgain,
): Promise<Path[]> {
  const input = paths.length === 0 ? undefined : copyWith(sent, paths, () => value);
  if (input === undefined) return [];
  const verdict = await tryAsync(() => askAgain(input)).catch(() => undefined);
  const allowed = valueAt(verdict, ["input"]);
  return paths.filter((path) => isObject(allowed) && valueAt(allowed, path) === value);
}
