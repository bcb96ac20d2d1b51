// Finds the fields of an input that a schema is certain to drop. The schema's library decides which variant of a union applies, but
// it runs only parts without a callback, because the program's code may have side effects. A field counts as kept if any variant that
// may apply keeps it, or if the program's code receives it.

import {
  contentsOf,
  type Fields,
  isObject,
  kindOf,
  type ObjectKind,
} from "../protocol/values/object-kinds.js";
import type { SchemaOutlines } from "./schema-outline.js";
import { ANYTHING, type Container, partsIn, readPart, type SchemaPart } from "./schema-parts.js";
import type { StandardSchema } from "./standard-schema.js";
import type { FieldPaths } from "./undeclared-fields.js";

/** What may parse one object of an input. Undefined stands for a part that keeps all of it. */
type Reader = Container | undefined;

/** How a part treats the objects of one kind. It is worked out once, because an input may have thousands of them. */
interface Plan {
  readonly part: object;
  /** Those of all its variants. It has none if the part cannot accept such an object. */
  readonly readers: readonly Reader[];
  /** The plans of the parts that it combines, if the object decides which of the readers apply. */
  readonly inner?: readonly Plan[];
  /** Only a union has it. Returns those of `inner` that the object's tag leaves. */
  readonly variantsFor?: (value: Fields) => readonly Plan[];
}

/** What a container demands of one field, as far as that can be told without running it. */
interface Demand {
  readonly name: string;
  readonly isRequired: boolean;
  readonly values: readonly unknown[] | undefined;
}

/** Whether the library is run to choose the variants for one object. */
interface Choice {
  readonly isAllowed: boolean;
  isMade: boolean;
}

/** A lazy schema can create new parts without end. */
const MAX_PARTS = 500;
const MAX_WRAPPERS = 32;
/** The library parses all contents of an object to choose its variant. Nested choices parse them again, so this bounds the cost. */
const MAX_NESTED_CHOICES = 3;

export class UnknownFields {
  readonly #parts = new WeakMap<object, SchemaPart>();
  readonly #plans = new WeakMap<object, Partial<Record<ObjectKind, Plan>>>();
  readonly #demands = new WeakMap<Container, readonly Demand[]>();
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
    const ancestors: object[] = [];
    // An input may refer to one object many times. It is visited once for each container that reads it.
    const visited = new Map<Container, Set<object>>();
    const visit = (value: object, parts: readonly object[], prefix: string, outerChoices: number): void => {
      if (ancestors.includes(value)) return;
      const kind = kindOf(value);
      const choice: Choice = { isAllowed: outerChoices < MAX_NESTED_CHOICES, isMade: false };
      const readers = readersOfAll(parts, (part) =>
        this.#readersOf(this.#planOf(part, kind), value as Fields, choice),
      );
      if (!readers.every((reader) => reader !== undefined) || readers[0] === undefined) return;
      const values = visited.getOrInsertComputed(readers[0], () => new Set());
      if (values.has(value)) return;
      values.add(value);
      const choices = outerChoices + Number(choice.isMade);
      ancestors.push(value);
      if (kind === "object") visitFields(value as Fields, readers, prefix, choices);
      else {
        for (const [at, item] of contentsOf(value, kind).entries()) {
          // A list may be long, and one item is enough to refuse it.
          if (item !== undefined && readers.every((reader) => dropsItem(reader, at))) {
            found.add(prefix + at);
            break;
          }
          if (isObject(item)) visit(item, partsOfItem(readers, at), prefix, choices);
        }
      }
      ancestors.pop();
    };
    const visitFields = (
      value: Fields,
      readers: readonly Container[],
      prefix: string,
      choices: number,
    ): void => {
      for (const name of Object.keys(value)) {
        const field = value[name];
        if (field === undefined) continue;
        const isDeclared = readers.some(({ fields }) => fields.has(name));
        if (!isDeclared && readers.every(({ rest }) => rest === undefined)) found.add(prefix + name);
        else if (isObject(field)) {
          const parts = readers.map(({ fields, rest }) => fields.get(name) ?? rest).filter(isObject);
          visit(field, parts, isDeclared ? `${prefix}${name}.` : prefix, choices);
        }
      }
    };
    if (isObject(input)) visit(input, [this.schema.root], "", 0);
    return found;
  }

  #read(part: object): SchemaPart {
    return this.#parts.getOrInsertComputed(part, () => readPart(part, this.schema.root));
  }

  #planOf(part: object, kind: ObjectKind): Plan {
    const plans = this.#plans.getOrInsertComputed(part, () => ({}));
    plans[kind] ??= this.#newPlan(part, kind, []);
    return plans[kind];
  }

  /** @param outer the parts that have led to this one for the same value */
  #newPlan(part: object, kind: ObjectKind, outer: readonly object[]): Plan {
    const read = this.#read(part);
    if (read.form === "scalar") return { part, readers: [] };
    if (read.form === "container") return { part, readers: read.kind === kind ? [read] : [] };
    if (read.form === "anything" || outer.includes(part) || outer.length >= MAX_WRAPPERS)
      return { part, readers: [undefined] };
    const plans = read.parts.map((each) => this.#newPlan(each, kind, [...outer, part]));
    const inner = plans.filter(({ readers }) => readers.length > 0);
    if (read.form === "all" && inner.length < plans.length) return { part, readers: [] };
    const readers = readersOfAll(inner, (plan) => plan.readers);
    if (read.form === "union" && inner.length > 1)
      return { part, readers, inner, variantsFor: this.#byTag(inner) };
    return inner.some((plan) => plan.inner !== undefined) ? { part, readers, inner } : { part, readers };
  }

  /** The tag is the first field of the first variant that allows only certain values. */
  #byTag(variants: readonly Plan[]): (value: Fields) => readonly Plan[] {
    const name = this.#demandsOf(variants[0]?.readers[0]).find(({ values }) => values !== undefined)?.name;
    if (name === undefined) return () => variants;
    const tagsOf = (reader: Reader): Demand["values"] =>
      this.#demandsOf(reader).find((demand) => demand.name === name)?.values;
    const tags = new Set(
      variants.flatMap(({ readers }) => readers.flatMap((reader) => tagsOf(reader) ?? [])),
    );
    // Only declared tags are kept, so a caller cannot make this grow.
    const byTag = new Map<unknown, readonly Plan[]>();
    const withTag = (tag: unknown): readonly Plan[] =>
      variants.filter(({ readers }) => readers.some((reader) => tagsOf(reader)?.includes(tag) !== false));
    return ({ [name]: tag }) =>
      tag !== undefined && tags.has(tag) ? byTag.getOrInsertComputed(tag, withTag) : variants;
  }

  #readersOf({ readers, inner, variantsFor }: Plan, value: Fields, choice: Choice): readonly Reader[] {
    if (inner === undefined) return readers;
    const applying = variantsFor === undefined ? inner : this.#choose(variantsFor(value), value, choice);
    return readersOfAll(applying, (plan) => this.#readersOf(plan, value, choice));
  }

  /** Returns the variants that may be the first to accept the value. The cheaper tests come first, and often leave only one. */
  #choose(all: readonly Plan[], value: Fields, choice: Choice): readonly Plan[] {
    if (all.length < 2) return all;
    const tagged = all.filter(({ readers }) => readers.some((reader) => this.#meetsDemands(reader, value)));
    if (tagged.length < 2 || !choice.isAllowed) return tagged;
    choice.isMade = true;
    const fitting = tagged.filter(({ readers }) =>
      readers.some((reader) => this.#acceptsFields(reader, value)),
    );
    if (fitting.length < 2) return fitting;
    const undecided: Plan[] = [];
    for (const variant of fitting) {
      const isAccepted = this.#accepts(variant.part, value);
      if (isAccepted !== false) undecided.push(variant);
      if (isAccepted === true) return undecided;
    }
    // In an intersection, zod may still take a strict variant that has refused the fields of the other side.
    return fitting.filter(
      (variant) =>
        undecided.includes(variant) || variant.readers.some((reader) => this.#mayRefuseNames(reader, value)),
    );
  }

  #mayRefuseNames(reader: Reader, value: Fields): boolean {
    if (reader === undefined || reader.isStrict) return true;
    const { keys } = reader;
    return keys !== undefined && Object.keys(value).some((name) => this.#accepts(keys, name) !== true);
  }

  #meetsDemands(reader: Reader, value: Fields): boolean {
    for (const { name, isRequired, values } of this.#demandsOf(reader)) {
      const given = value[name];
      const isMet = given === undefined ? !isRequired : values?.includes(given) !== false;
      if (!isMet && !isInherited(value, name)) return false;
    }
    return true;
  }

  #demandsOf(reader: Reader): readonly Demand[] {
    return reader === undefined ? [] : (this.#demands.get(reader) ?? this.#readDemands(reader));
  }

  #readDemands(container: Container): readonly Demand[] {
    const demands = [...container.fields].map(([name, part]): Demand => {
      const read = this.#read(part);
      const values = read.form === "scalar" ? read.values : undefined;
      return { name, isRequired: this.#refusesField(part, undefined), values };
    });
    this.#demands.set(container, demands);
    return demands;
  }

  #acceptsFields(reader: Reader, value: Fields): boolean {
    for (const [name, part] of reader?.fields ?? [])
      if (!isInherited(value, name) && this.#refusesField(part, value[name])) return false;
    return true;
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

function dropsItem({ kind, fields, rest }: Container, at: number): boolean {
  return rest === undefined && kind === "array" && at >= fields.size;
}

/** @param at counts the keys of a map too */
function partsOfItem(containers: readonly Container[], at: number): object[] {
  return containers.map(({ kind, fields, keys, rest }) => {
    const isKey = kind === "map" && at % 2 === 0;
    return (isKey ? keys : (fields.get(String(at)) ?? rest)) ?? ANYTHING;
  });
}

function readersOfAll<Item>(
  items: readonly Item[],
  readersOf: (item: Item) => readonly Reader[],
): readonly Reader[] {
  const [first] = items;
  // Nearly every object has a single part, and `flatMap` is slow.
  return items.length === 1 && first !== undefined
    ? readersOf(first)
    : [...new Set(items.flatMap(readersOf))];
}

/** The libraries differ in what they make of an inherited member, such as `constructor`. */
function isInherited(value: Fields, name: string): boolean {
  return value[name] !== undefined && !Object.hasOwn(value, name);
}
