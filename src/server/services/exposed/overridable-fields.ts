// Notices a hook that writes `{ tenant, ...input }`, where a caller's tenant would replace its own. The order of the fields clears
// most correct hooks. Any other is asked once more, as if the caller had sent that field, so that already an honest call fails.

import { type Fields, isObject } from "../../../protocol/values/object-kinds.js";
import { tryAsync } from "../../../util/try-async.js";
import { copyIfPlain, isRecord } from "./hook-fields.js";

/** Runs the hook with another input, and returns its result. */
type AskAgain = (input: Fields) => unknown;

const MADE_UP = "raft-node checks whether a caller can set this field";
/** A hook may derive the names of fields from its caller's data. */
const MAX_KNOWN_FIELDS = 1_000;
const MAX_NAME_LENGTH = 300;

export class OverridableFields {
  /** Whether a caller's value replaces the hook's, by the subject and the name of the field. */
  readonly #isOverridable = new Map<string, boolean>();

  /** Call it before the hook sees the input. Its result resolves with a field of the hook's input that a caller can set. */
  watch(
    subject: string,
    input: unknown,
  ): (allowed: unknown, askAgain: AskAgain) => Promise<string | undefined> {
    // An input that the hook has changed in place was not spread.
    const sent = input === undefined || isRecord(input) ? { ...input } : undefined;
    return async (allowed, askAgain) =>
      sent !== undefined && isRecord(allowed) && allowed !== input
        ? this.#find(subject, sent, allowed, askAgain)
        : undefined;
  }

  async #find(
    subject: string,
    sent: Fields,
    allowed: Fields,
    askAgain: AskAgain,
  ): Promise<string | undefined> {
    const keyOf = (name: string): string => `${subject} ${name}`;
    const early = earlyFields(sent, allowed);
    const room = MAX_KNOWN_FIELDS - this.#isOverridable.size;
    const untried = early
      .filter((name) => name.length <= MAX_NAME_LENGTH && !this.#isOverridable.has(keyOf(name)))
      .slice(0, room);
    if (untried.length > 0) {
      // Other calls do not wait for the result, because the hook may hang.
      for (const name of untried) this.#isOverridable.set(keyOf(name), false);
      const overridden = await overriddenAmong(untried, sent, askAgain);
      for (const name of overridden) this.#isOverridable.set(keyOf(name), true);
    }
    const unchanged = Object.keys(sent).filter((name) => allowed[name] === sent[name]);
    return [...early, ...unchanged].find((name) => this.#isOverridable.get(keyOf(name)));
  }
}

/** Returns the hook's fields that may stand before a spread of the input. An empty input leaves no trace of where it was spread. */
function earlyFields(sent: Fields, allowed: Fields): string[] {
  const names = Object.keys(allowed);
  const values = new Set(Object.values(sent));
  const end = values.size === 0 ? names.length : names.findLastIndex((name) => Object.hasOwn(sent, name));
  // A field with a value of the caller was only renamed.
  return names
    .slice(0, Math.max(0, end))
    .filter((name) => !Object.hasOwn(sent, name) && !values.has(allowed[name]));
}

/** A hook that refuses the made-up values has checked them. */
async function overriddenAmong(
  names: readonly string[],
  sent: Fields,
  askAgain: AskAgain,
): Promise<string[]> {
  const input = { ...Object(copyIfPlain(sent)), ...Object.fromEntries(names.map((name) => [name, MADE_UP])) };
  const verdict = await tryAsync(() => askAgain(input)).catch(() => undefined);
  const allowed: unknown = isObject(verdict) ? Reflect.get(verdict, "input") : undefined;
  return names.filter((name) => isObject(allowed) && Reflect.get(allowed, name) === MADE_UP);
}
