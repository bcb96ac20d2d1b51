// Finds the fields of an input that a schema is certain to drop. The schema's library decides which variant of a union applies, but
// it runs only parts without a callback, because the program's code may have side effects. A field counts as kept if any variant that
// may apply keeps it, or if the program's code receives it.

import { contentsOf, type Fields, isObject, kindOf } from "../protocol/values/object-kinds.js";
import type { SchemaOutlines } from "./schema-outline.js";
import { ANYTHING, type Container, partsIn, readPart, type SchemaPart } from "./schema-parts.js";
import type { StandardSchema } from "./standard-schema.js";
import type { FieldPaths } from "./undeclared-fields.js";

/** What may parse one object of an input. Undefined stands for a part that keeps all of it. */
type Reader = Container | undefined;

/** A variant of a union that may accept a value. */
interface Variant {
  readonly part: object;
  readonly readers: readonly Reader[];
}

/** A lazy schema can create new parts without end. */
const MAX_PARTS = 500;
const MAX_WRAPPERS = 32;

export class UnknownFields {
  readonly #parts = new WeakMap<object, SchemaPart>();
  readonly #isRunnable = new WeakMap<object, boolean>();
  #hasVariants: boolean | undefined;

  constructor(private readonly schema: Pick<SchemaOutlines, "root">) {}

  /** Whether the schema has a union, or is too large to tell. */
  get hasVariants(): boolean {
    this.#hasVariants ??= this.#mayContain(this.schema.root, ({ form }) => form === "union");
    return this.#hasVariants;
  }

  /** @param input is decoded */
  in(input: unknown): FieldPaths {
    const found = new Set<string>();
    const ancestors = new Set<object>();
    const visit = (value: unknown, parts: readonly object[], prefix: string): void => {
      if (!isObject(value) || ancestors.has(value)) return;
      const readers = new Set(parts.flatMap((part) => this.#readersOf(part, value, [])));
      const containers = [...readers].filter((reader) => reader !== undefined);
      if (containers.length === 0 || readers.has(undefined)) return;
      const kind = kindOf(value);
      ancestors.add(value);
      if (kind === "object") visitFields(value, containers, prefix);
      else {
        for (const [at, item] of contentsOf(value, kind).entries())
          if (isObject(item)) visit(item, partsOfItem(containers, at), prefix);
      }
      ancestors.delete(value);
    };
    const visitFields = (value: object, containers: readonly Container[], prefix: string): void => {
      for (const [name, field] of Object.entries(value)) {
        if (field === undefined) continue;
        const parts = containers.flatMap(({ fields, rest }) => fields.get(name) ?? rest ?? []);
        if (parts.length === 0) found.add(prefix + name);
        else if (isObject(field)) {
          const isDeclared = containers.some(({ fields }) => fields.has(name));
          visit(field, parts, isDeclared ? `${prefix}${name}.` : prefix);
        }
      }
    };
    visit(input, [this.schema.root], "");
    return found;
  }

  #read(part: object): SchemaPart {
    return this.#parts.getOrInsertComputed(part, () => readPart(part, this.schema.root));
  }

  /**
   * Returns none if the part cannot accept the value.
   * @param outer the parts that have led to this one for the same value
   */
  #readersOf(part: object, value: object, outer: readonly object[]): readonly Reader[] {
    const read = this.#read(part);
    if (read.form === "scalar") return [];
    if (read.form === "container") return read.kind === kindOf(value) ? [read] : [];
    if (read.form === "anything" || outer.includes(part) || outer.length >= MAX_WRAPPERS) return [undefined];
    const path = [...outer, part];
    const inner = read.parts.map((each) => ({ part: each, readers: this.#readersOf(each, value, path) }));
    const fitting = inner.filter(({ readers }) => readers.length > 0);
    if (read.form === "all" && fitting.length < inner.length) return [];
    return (read.form === "union" ? this.#choose(fitting, value) : fitting).flatMap(({ readers }) => readers);
  }

  /** Returns the variants that may be the first to accept the value. The cheaper tests come first, and often leave only one. */
  #choose(all: readonly Variant[], value: object): readonly Variant[] {
    const without = (variants: readonly Variant[], refuses: (part: object, given: unknown) => boolean) =>
      variants.length < 2
        ? variants
        : variants.filter(({ readers }) => !readers.every((reader) => someField(reader, value, refuses)));
    const tagged = without(all, (part, given) => this.#isOtherLiteral(part, given));
    const fitting = without(tagged, (part, given) => this.#refusesField(part, given));
    if (fitting.length < 2) return fitting;
    const undecided: Variant[] = [];
    for (const variant of fitting) {
      const isAccepted = this.#accepts(variant.part, value);
      if (isAccepted !== false) undecided.push(variant);
      if (isAccepted === true) return undecided;
    }
    // In an intersection, zod may still take a strict variant that has refused the fields of the other side.
    return fitting;
  }

  #isOtherLiteral(part: object, given: unknown): boolean {
    const read = this.#read(part);
    return given !== undefined && read.form === "scalar" && read.values?.includes(given) === false;
  }

  #refusesField(part: object, given: unknown): boolean {
    // A wrapper may accept an absent field, and yet refuse the value undefined.
    const mayBeAbsent = given === undefined && "parts" in this.#read(part);
    return !mayBeAbsent && this.#accepts(part, given) === false;
  }

  /** Returns undefined if only the program's code could tell. */
  #accepts(part: object, value: unknown): boolean | undefined {
    const isRunnable = (): boolean =>
      "~standard" in part && !this.#mayContain(part, (each) => each.hasCallback);
    if (!this.#isRunnable.getOrInsertComputed(part, isRunnable)) return undefined;
    const validation = (part as StandardSchema)["~standard"].validate(value);
    if (!("then" in validation)) return validation.issues === undefined || validation.issues === null;
    // zod responds with a promise if it has thrown. The real run reports that.
    validation.catch(() => {});
    return undefined;
  }

  #mayContain(part: object, isWanted: (part: SchemaPart) => boolean): boolean {
    const reached = new Set([part]);
    for (const each of reached) {
      const read = this.#read(each);
      if (isWanted(read) || reached.size > MAX_PARTS) return true;
      for (const inner of partsIn(read)) reached.add(inner);
    }
    return false;
  }
}

/** @param at counts the keys of a map too */
function partsOfItem(containers: readonly Container[], at: number): object[] {
  return containers.map(({ kind, fields, keys, rest }) => {
    const isKey = kind === "map" && at % 2 === 0;
    return (isKey ? keys : (fields.get(String(at)) ?? rest)) ?? ANYTHING;
  });
}

function someField(reader: Reader, value: object, test: (part: object, given: unknown) => boolean): boolean {
  for (const [name, part] of reader?.fields ?? []) {
    // The libraries differ in what they make of an inherited member, such as `constructor`.
    const isInherited = name in value && !Object.hasOwn(value, name);
    if (!isInherited && test(part, (value as Fields)[name])) return true;
  }
  return false;
}
