// Notices that `expose.authorize` has set a field which the input's schema drops, so that it restricts nobody. Schemas cannot be
// inspected in general. The schema therefore runs on a copy of the input, whose getters record which of the hook's fields it reads.

import type { CompiledCommand } from "../../../machine/machine.js";
import { type Fields, isObject, setField } from "../../../protocol/values/object-kinds.js";
import { copyResult, type EncodedCopy, encodeValue } from "../../../protocol/values/plain-data.js";
import type { Logger } from "../../../raft/runtime/ports.js";
import { abridged } from "../../../util/shown.js";

export type InputParser = Pick<CompiledCommand, "schema" | "message">;

/** Runs the schema. Resolves with the reason if a strict call must fail. */
export type FieldCheck = () => Promise<string | undefined>;

interface HookField {
  readonly path: readonly string[];
  value: unknown;
  isRead: boolean;
}

interface WatchedInput {
  readonly copy: unknown;
  readonly fields: readonly HookField[];
}

/** A caller's input before the hook has changed it. A place is a path without the indexes of arrays, which a hook may filter or sort. */
interface Originals {
  readonly valuesAt: Map<string, Set<unknown>>;
  /** An object keeps its place if the hook moves it. */
  readonly placeOf: Map<object, string>;
}

/** A hook may derive the names of fields from its caller's data. */
const MAX_NAMES_LENGTH = 300;
/** Without `strict`, only the first calls of a subject pay for the copies of their input. */
const MAX_WATCHED_CALLS = 100;

export class DroppedFields {
  /** Without `strict`, each combination of a subject and the hook's fields costs only one more run of the schema. */
  readonly #checked = new Set<string>();
  readonly #warned = new Set<string>();
  readonly #watchedCalls = new Map<string, number>();

  constructor(
    readonly isStrict: boolean,
    private readonly logger: Logger,
  ) {}

  /**
   * Call it before the hook sees the input, and call its result with the input that the hook has allowed.
   * @param subject names the call, as in "command book"
   */
  watch(subject: string, parser: InputParser, sent: unknown): ((allowed: unknown) => FieldCheck) | undefined {
    const calls = this.#watchedCalls.get(subject) ?? 0;
    if (calls >= MAX_WATCHED_CALLS) return undefined;
    if (!this.isStrict) this.#watchedCalls.set(subject, calls + 1);
    const originals = originalsOf(sent);
    // If the schema refuses the input, the call reports that itself.
    return (allowed) => () => this.#check(subject, parser, allowed, originals).catch(() => undefined);
  }

  async #check(
    subject: string,
    { schema, message }: InputParser,
    allowed: unknown,
    originals: Originals,
  ): Promise<string | undefined> {
    const { copy, fields } = watchedCopy(allowed, originals, message !== undefined);
    if (fields.length === 0) return undefined;
    const key = `${subject} ${abridged([...new Set(fields.map(({ path }) => path.at(-1)))].join(), MAX_NAMES_LENGTH)}`;
    if (this.#checked.has(key)) return undefined;
    if (!this.isStrict) this.#checked.add(key);
    const output = await (schema.encodeAndCopy ?? schema.encode)(copy);
    const unread = fields.find(({ isRead }) => !isRead);
    const field =
      unread ?? (isObject(output) && "text" in output ? missingIn(output, fields, allowed) : undefined);
    if (field === undefined) return undefined;
    const name = abridged(field.path.join("."), MAX_NAMES_LENGTH);
    const problem =
      `expose.authorize has set the field ${name}, but the schema of ${subject} ${unread ? "drops" : "may drop"} it: ` +
      "use the schema's name for the field, add it to the schema, or do not set it for this call";
    if (!this.#warned.has(subject)) this.logger.warn({ call: subject, needsAction: true }, problem);
    this.#warned.add(subject);
    return unread && problem;
  }
}

function hasFields(value: unknown): value is Fields {
  if (Array.isArray(value)) return value.some(isObject);
  return isObject(value) && Object.prototype.toString.call(value) === "[object Object]";
}

function originalsOf(sent: unknown): Originals {
  const { valuesAt, placeOf }: Originals = { valuesAt: new Map(), placeOf: new Map() };
  const visit = (value: unknown, place: string): void => {
    if (hasFields(value)) {
      placeOf.set(value, place);
      for (const [name, item] of Object.entries(value)) visit(item, placeIn(value, place, name));
    } else valuesAt.set(place, (valuesAt.get(place) ?? new Set()).add(comparable(value)));
  };
  visit(sent, "");
  return { valuesAt, placeOf };
}

/** Only the end of a place is kept, because one long name would otherwise be repeated for every field below it. */
function placeIn(parent: Fields, place: string, name: string): string {
  return Array.isArray(parent) ? place : `${place}.${name}`.slice(-MAX_NAMES_LENGTH);
}

/** Lets a set find the copy of a value such as a Date. */
function comparable(value: unknown): unknown {
  try {
    return isObject(value) ? encodeValue(value) : value;
  } catch {
    return value;
  }
}

/** A schema may change a value in place, such as a Date. Only the hook can have added one that is not plain data. */
function copyIfPlain(value: unknown): unknown {
  try {
    return copyResult(value);
  } catch {
    return value;
  }
}

/** Copies the input, with a getter for each field that the caller has not sent. */
function watchedCopy(allowed: unknown, originals: Originals, isMessage: boolean): WatchedInput {
  const fields: HookField[] = [];
  const copyOf = (value: unknown, path: readonly string[], ownPlace: string): unknown => {
    if (!hasFields(value)) return copyIfPlain(value);
    const copy: object = Array.isArray(value) ? [] : Object.create(Object.getPrototypeOf(value));
    for (const [name, item] of Object.entries(value)) {
      // protobuf-es takes an object with this property for complete, although the caller's release may lack a field.
      if (isMessage && name === "$typeName") continue;
      const field: HookField = { path: [...path, name], value: undefined, isRead: false };
      const place = placeIn(value, originals.placeOf.get(value) ?? ownPlace, name);
      field.value = copyOf(item, field.path, place);
      setField(copy, name, field.value);
      if (hasFields(item) || item === undefined || originals.valuesAt.get(place)?.has(comparable(item)))
        continue;
      fields.push(field);
      Object.defineProperty(copy, name, {
        get() {
          field.isRead = true;
          return field.value;
        },
        set: (next: unknown) => Reflect.set(field, "value", next),
      });
    }
    return copy;
  };
  return { copy: copyOf(allowed, [], ""), fields };
}

/** Returns the first field that the schema's output lacks, unless its value has moved to another place. */
function missingIn(output: EncodedCopy, fields: readonly HookField[], input: unknown): HookField | undefined {
  const missing = fields.find(
    ({ path }) => path.reduce((value: unknown, name) => Object(value)[name], output.copy) === undefined,
  );
  if (missing === undefined) return undefined;
  const timesIn = (text: string): number => text.split(encodeValue(missing.value)).length;
  return timesIn(output.text) < timesIn(encodeValue(input)) ? missing : undefined;
}
