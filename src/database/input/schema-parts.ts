// Translates one part of a schema into a form that is the same for zod 4, zod 3, Valibot and JSON Schema. A part that is not known
// here accepts and keeps anything, so nothing is concluded from it.

import { type Fields, isObject, type ObjectKind } from "../protocol/values/object-kinds.js";
import { definitionOf, lazyPartOf, referencedBy } from "./schema-outline.js";

/** The part for a value that is kept whole, or that the program's own code receives whole. */
export const ANYTHING: object = { type: "unknown" };

/** A part that describes the contents of an object, a record, an array, a tuple, a map or a set. */
export interface Container {
  readonly form: "container";
  readonly kind: ObjectKind;
  /** The parts by the name of a field, or by the index in a tuple. */
  readonly fields: ReadonlyMap<string, object>;
  /** The part for all other contents. Undefined if they are dropped or refused. */
  readonly rest: object | undefined;
  /** Whether that part refuses everything, as in a strict object of zod. */
  readonly isStrict: boolean;
  /** The part for the keys of a map or a record. */
  readonly keys?: object | undefined;
}

/** It accepts no container. */
interface Scalar {
  readonly form: "scalar";
  /** It accepts no other value. It is set for a literal and an enumeration. */
  readonly values: readonly unknown[] | undefined;
}

/** The first part of a `union` that accepts a value parses it. With `all`, every part does, and the results are merged. */
interface Combination {
  readonly form: "union" | "all";
  readonly parts: readonly object[];
}

type Form = Container | Scalar | Combination | { readonly form: "anything" };

export type SchemaPart = Form & {
  /** Whether the part itself may call the program's code, which may have side effects. */
  readonly hasCallback: boolean;
};

const names = (list: string): ReadonlySet<unknown> => new Set(list.split(" "));

// The names of types are in lower case, without underscores and without the prefix of zod 3.
const SCALARS = names(
  "string number integer bigint boolean null undefined void never nan date literal enum nativeenum picklist templateliteral",
);
const PLAIN_WRAPPERS = names(
  "optional exactoptional nullable nullish undefinedable nonoptional nonnullable nonnullish readonly branded",
);
const DEFAULTS = names("default prefault");
const WRAPPERS_WITH_CALLBACK = names("catch effects");
const ENUMERATIONS = names("enum nativeenum picklist");
const UNKNOWN = names("any unknown");
/** The checks of zod 4 that run only zod's own code. */
const PLAIN_CHECK = /^(less_than|greater_than|multiple_of|\w+_(format|equals)|(min|max)_\w+|describe|meta)$/;
/** The functions with which zod 4.7 and later overwrite a string. */
const PLAIN_OVERWRITES = names("trimTx toLowerCaseTx toUpperCaseTx");
/** The validations and transformations in a pipe of Valibot that run only its own code. */
const PLAIN_VALIDATION = /^((min|max|gt|lt|not)_\w+|length|size|non_empty|integer|regex|email|url|uuid)$/;
const PLAIN_TRANSFORMATIONS = names("trim trim_start trim_end to_lower_case to_upper_case brand readonly");

/** @param root the whole schema, to which JSON Schema may refer */
export function readPart(part: object, root: object): SchemaPart {
  const definition = definitionOf(part);
  const isJsonSchema = !("~standard" in part) && part !== ANYTHING && !("~standard" in root);
  if (isJsonSchema) return { ...formOfJsonSchema(definition, root), hasCallback: true };
  const stages = objectsIn(definition["pipe"], definition["in"], definition["out"]);
  if (stages.length > 0) {
    // Only the first stage that does anything sees the caller's input.
    const first = stages.find((stage) => !passesThrough(definitionOf(stage))) ?? ANYTHING;
    const isPlain = !hasCallback(definition) && stages.slice(1).every(isPlainAction);
    return { form: "all", parts: [first], hasCallback: !isPlain };
  }
  const form = formOf(definition);
  const isUnknownType = form.form === "anything" && !UNKNOWN.has(typeOf(definition));
  return { ...form, hasCallback: isUnknownType || hasCallback(definition) };
}

/** Returns the parts that a part contains. */
export function partsIn(part: SchemaPart): readonly object[] {
  if (part.form === "container") return objectsIn(part.rest, part.keys, [...part.fields.values()]);
  return "parts" in part ? part.parts : [];
}

function typeOf({ typeName, type }: Fields): string {
  return String(typeName ?? type)
    .replaceAll(/^Zod|_/g, "")
    .toLowerCase();
}

function objectsIn(...members: readonly unknown[]): object[] {
  return members.flat().filter(isObject);
}

function passesThrough(definition: Fields): boolean {
  return UNKNOWN.has(typeOf(definition)) && !hasCallback(definition) && definition["pipe"] === undefined;
}

function isPlainAction(stage: object): boolean {
  const { kind, type } = definitionOf(stage);
  if (kind === "transformation") return PLAIN_TRANSFORMATIONS.has(type);
  return kind === "metadata" || (kind === "validation" && PLAIN_VALIDATION.test(String(type)));
}

function hasCallback(definition: Fields): boolean {
  const { checks, fn, fallback, async, default: defaultValue } = definition;
  return (
    WRAPPERS_WITH_CALLBACK.has(typeOf(definition)) ||
    (DEFAULTS.has(typeOf(definition)) && !isPlainDefault(definition)) ||
    async === true ||
    [fn, fallback, defaultValue].some((member) => typeof member === "function") ||
    objectsIn(checks).map(definitionOf).some(isOwnCheck)
  );
}

function isOwnCheck({ check, fn: ownFormat, tx }: Fields): boolean {
  if (check === "overwrite") return !PLAIN_OVERWRITES.has(Object(tx).name);
  return check !== undefined && (ownFormat !== undefined || !PLAIN_CHECK.test(String(check)));
}

/**
 * Reading `defaultValue` would call the program's function for it. Since zod 4.7, its getter is anonymous, and is marked if it
 * has such a function. The inner part counts too, because a scalar with a default is read as one part.
 */
function isPlainDefault(definition: Fields): boolean {
  const getter = Object.getOwnPropertyDescriptor(definition, "defaultValue")?.get;
  const isConstant = getter?.name === "" && !("~defaultFn" in getter);
  return isConstant && !objectsIn(definition["innerType"]).map(definitionOf).some(hasCallback);
}

function container(kind: ObjectKind, fields: unknown, rest: unknown, keys?: unknown): Container {
  const declared = Object.entries<unknown>(Object(fields));
  const [other] = objectsIn(rest);
  const isStrict = other !== undefined && typeOf(definitionOf(other)) === "never";
  return {
    form: "container",
    kind,
    fields: new Map(declared.map(([name, part]) => [name, isObject(part) ? part : ANYTHING])),
    rest: isStrict ? undefined : other,
    isStrict,
    keys: objectsIn(keys)[0],
  };
}

function formOf(definition: Fields): Form {
  const { shape, entries, catchall, rest, items, options, left, right, type } = definition;
  const { element, item, keyType, key, valueType, value } = definition;
  const name = typeOf(definition);
  switch (name) {
    case "object":
    case "strictobject":
    case "objectwithrest": {
      const isLoose = definition["unknownKeys"] === "passthrough";
      return container("object", shape ?? entries, isLoose ? ANYTHING : (catchall ?? rest));
    }
    case "looseobject":
      return container("object", entries, ANYTHING);
    case "record":
      return container(
        "object",
        {},
        definition["mode"] === "loose" ? ANYTHING : (valueType ?? value),
        keyType ?? key,
      );
    case "array":
      return container("array", {}, element ?? item ?? type);
    case "tuple":
      // Valibot drops surplus items, where zod refuses them.
      return container("array", items, definition["kind"] === "schema" ? undefined : (rest ?? ANYTHING));
    case "stricttuple":
    case "loosetuple":
    case "tuplewithrest":
      return container("array", items, rest ?? ANYTHING);
    case "map":
    case "set":
      return container(name, {}, valueType ?? value, keyType ?? key);
    case "union":
    case "discriminatedunion":
    case "variant":
      return { form: "union", parts: objectsIn(options) };
    case "intersection":
    case "intersect":
      return { form: "all", parts: objectsIn(left, right, options) };
    default:
      return SCALARS.has(name) ? formOfScalar(definition) : formOfWrapper(definition);
  }
}

function formOfScalar(definition: Fields): Form {
  const { coerce, values, value, literal, fallback, entries, options } = definition;
  if (coerce === true || fallback !== undefined) return { form: "anything" };
  const [members] = ENUMERATIONS.has(typeOf(definition)) ? [entries, values, options].filter(isObject) : [];
  if (members !== undefined) return { form: "scalar", values: Object.values(members) };
  const given = "value" in definition ? value : literal;
  const literals = Array.isArray(values) ? values : [given];
  return { form: "scalar", values: typeOf(definition) === "literal" ? literals : undefined };
}

function formOfWrapper(definition: Fields): Form {
  const { innerType, wrapped, schema, type, effect, getter } = definition;
  const name = typeOf(definition);
  // Valibot passes the input to the getter of a lazy schema, which may choose by it.
  const isLazy = name === "lazy" && typeof getter === "function" && getter.length === 0;
  const isWrapper = PLAIN_WRAPPERS.has(name) || DEFAULTS.has(name) || WRAPPERS_WITH_CALLBACK.has(name);
  const isPreprocess = Object(effect).type === "preprocess";
  const parts = objectsIn(
    isLazy && lazyPartOf(definition),
    isWrapper && !isPreprocess && (innerType ?? wrapped ?? schema ?? type),
  );
  const [inner] = parts;
  if (inner === undefined) return { form: "anything" };
  // A default applies only to an absent value, so a tag that has one still tells variants apart.
  const defaulted = name === "default" ? formOf(definitionOf(inner)) : undefined;
  return defaulted?.form === "scalar" ? defaulted : { form: "all", parts };
}

function formOfJsonSchema(definition: Fields, root: object): Form {
  const { type, properties, additionalProperties, patternProperties, items, prefixItems } = definition;
  const variants = objectsIn(definition["anyOf"], definition["oneOf"]);
  if (variants.length > 0) return { form: "union", parts: variants };
  const parts = objectsIn(definition["allOf"], referencedBy(definition, root));
  if (parts.length > 0) return { form: "all", parts };
  if (type === "array") return container("array", prefixItems, isObject(items) ? items : ANYTHING);
  const isOpen = additionalProperties === true || patternProperties !== undefined;
  if (properties !== undefined || isObject(additionalProperties))
    return container("object", properties, isOpen ? ANYTHING : additionalProperties);
  const values = "const" in definition ? [definition["const"]] : definition["enum"];
  if (Array.isArray(values) && !values.some(isObject)) return { form: "scalar", values };
  return SCALARS.has(type) ? { form: "scalar", values: undefined } : { form: "anything" };
}
