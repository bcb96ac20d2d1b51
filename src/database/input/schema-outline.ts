// Reads which fields a schema declares, without running it. The libraries have no common interface for that, but their definitions
// differ mostly in the names of their members. A schema of an unknown library declares nothing.

import { type Fields, isObject } from "../protocol/values/object-kinds.js";
import type { StandardSchema } from "./standard-schema.js";

/** What a part of a schema says about one value, together with the parts that it wraps or combines. */
export interface Outline {
  /** The parts for each field that one of its objects declares. Undefined if it has no object. */
  readonly fields: ReadonlyMap<string, readonly object[]> | undefined;
  /** The fields that every variant of a union declares. */
  readonly certainFields: ReadonlySet<string> | undefined;
  /** The parts for the items of an array, a tuple, a record, a map or a set. */
  readonly items: readonly object[];
  /** Whether one of its objects keeps further fields, as `z.looseObject` does. */
  readonly isLoose: boolean;
}

// Each list has the names of zod 4, zod 3, Valibot and JSON Schema. In zod 3, `type` is the item of an array, or a branded schema.
const FIELDS = ["shape", "entries", "properties"];
const ITEMS = [
  "element",
  "valueType",
  "rest",
  "type",
  "item",
  "value",
  "items",
  "prefixItems",
  "additionalProperties",
];
const WRAPPED = [
  "innerType",
  "in",
  "out",
  "left",
  "right",
  "options",
  "schema",
  "type",
  "wrapped",
  "pipe",
  "anyOf",
  "oneOf",
  "allOf",
];
/** A lazy schema can create new parts without end. */
const MAX_WRAPPED_PARTS = 1_000;

export class SchemaOutlines {
  readonly #outlines = new WeakMap<object, Outline>();
  #root: object | undefined;

  constructor(private readonly schema: StandardSchema) {}

  /** It is read at its first use, because a recursive schema may refer to names that are defined after it. */
  get root(): object {
    this.#root ??= jsonSchemaOf(this.schema) ?? this.schema;
    return this.#root;
  }

  of(part: object): Outline {
    const outline = this.#outlines.get(part) ?? this.#read(part);
    this.#outlines.set(part, outline);
    return outline;
  }

  /** Whether the schema declares the field at a path, whichever variants apply. The path includes indexes and keys of records. */
  declares([name, ...rest]: readonly string[], part = this.root): boolean {
    if (name === undefined) return true;
    const { fields, certainFields, items } = this.of(part);
    const isDeclared = fields === undefined ? rest.length > 0 : certainFields?.has(name) === true;
    const parts = fields?.get(name) ?? items;
    return isDeclared && parts.length > 0 && parts.every((inner) => this.declares(rest, inner));
  }

  #read(part: object): Outline {
    const definitions = new Set([definitionOf(part)]);
    for (const definition of definitions) {
      if (definitions.size >= MAX_WRAPPED_PARTS) break;
      for (const each of this.#wrappedBy(definition)) definitions.add(definitionOf(each));
    }
    const all = [...definitions];
    const shapes = all.flatMap((definition) => membersOf(definition, FIELDS));
    const fields = new Map<string, object[]>();
    for (const [name, field] of shapes.flatMap((shape) => Object.entries(shape)))
      fields.set(name, [...(fields.get(name) ?? []), field].filter(isObject));
    return {
      fields: shapes.length === 0 ? undefined : fields,
      certainFields: this.#certainFieldsOf(part, new Set()),
      items: all.flatMap((definition) => membersOf(definition, ITEMS)),
      isLoose: all.some(isLoose),
    };
  }

  #wrappedBy(definition: Fields): object[] {
    const indirect = [lazyPartOf(definition), referencedBy(definition, this.root)];
    return [...membersOf(definition, WRAPPED), ...indirect.filter(isObject)];
  }

  /** Returns the fields that a part declares whichever variant applies, or undefined if it has no object. */
  #certainFieldsOf(part: object, seen: Set<object>): ReadonlySet<string> | undefined {
    const definition = definitionOf(part);
    if (seen.has(part)) return undefined;
    if (seen.size >= MAX_WRAPPED_PARTS) return new Set();
    seen.add(part);
    const sets = [
      ...membersOf(definition, FIELDS).map((shape) => new Set(Object.keys(shape))),
      ...this.#wrappedBy(definition).flatMap((inner) => this.#certainFieldsOf(inner, seen) ?? []),
    ];
    if (sets.length === 0) return undefined;
    const names = sets.flatMap((set) => [...set]);
    return new Set(
      isIntersection(definition) ? names : names.filter((name) => sets.every((set) => set.has(name))),
    );
  }
}

/** Follows a reference of JSON Schema, such as `#/$defs/node`. */
export function referencedBy({ $ref: reference }: Fields, root: object): unknown {
  if (typeof reference !== "string") return undefined;
  const [, ...names] = reference.split("/");
  return names.reduce<unknown>((parent, name) => Object(parent)[name], root);
}

/** Converts a schema of ArkType, or of another library that offers it. zod's conversion would call the program's defaults. */
function jsonSchemaOf(schema: StandardSchema): object | undefined {
  const { vendor, jsonSchema } = Object(schema["~standard"]);
  // ArkType calls `fallback` for what JSON Schema cannot express, such as a Date.
  const options = { target: "draft-2020-12", libraryOptions: { fallback: ({ base }: Fields) => base } };
  return vendor === "zod" ? undefined : unlessThrown(() => jsonSchema?.input(options));
}

export function definitionOf(part: object): Fields {
  const { _zod: zod4, _def: zod3 } = Object(part);
  if (zod4 !== undefined) return zod4.def;
  return typeof zod3?.shape === "function" ? { ...zod3, shape: zod3.shape() } : (zod3 ?? part);
}

function membersOf(definition: Fields, names: readonly string[]): object[] {
  return names.flatMap((name) => definition[name]).filter(isObject);
}

/** Valibot passes the input to its getter, which may therefore fail without one. */
export function lazyPartOf({ getter, async }: Fields): unknown {
  return typeof getter === "function" && async !== true ? unlessThrown(() => getter()) : undefined;
}

function isLoose({ type, unknownKeys, catchall, properties, additionalProperties = false }: Fields): boolean {
  if (type === "loose_object" || type === "object_with_rest" || unknownKeys === "passthrough") return true;
  if (!isObject(catchall)) return properties !== undefined && additionalProperties !== false;
  const rest = definitionOf(catchall);
  return rest["type"] !== "never" && rest["typeName"] !== "ZodNever";
}

function isIntersection({ type, left, allOf }: Fields): boolean {
  return type === "intersect" || left !== undefined || allOf !== undefined;
}

function unlessThrown<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
