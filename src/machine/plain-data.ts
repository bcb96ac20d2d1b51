// The stored form of inputs, results and states: JSON, with a tagged object `{"$": kind, "v": content}` for each value that JSON
// would lose or change. An object that occurs twice is stored once, so a state behaves the same after a snapshot is restored.

type Fields = Record<string, unknown>;

export type ObjectKind = "object" | "array" | "map" | "set" | "bytes" | "date";

const SUPPORTED =
  "objects, arrays, Map, Set, Uint8Array, Date, strings, numbers, bigints, booleans, null and undefined";

/** @throws TypeError if the object is not plain data */
export function kindOf(value: object): ObjectKind {
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null) return "object";
  if (Array.isArray(value)) return "array";
  if (value instanceof Uint8Array) return "bytes";
  // Names are compared instead of prototypes, because test runners such as Jest load code in another realm.
  const name = (prototype as object).constructor?.name;
  if (name === "Map") return "map";
  if (name === "Set") return "set";
  if (name === "Date") return "date";
  if (Object.getPrototypeOf(prototype) === null) return "object";
  throw notPlainData(
    "next" in value && Symbol.iterator in value ? "an iterator" : `an instance of ${name || "a class"}`,
  );
}

export function notPlainData(description: string): TypeError {
  return new TypeError(`${description} is not plain data: use only ${SUPPORTED}`);
}

/** @throws TypeError if the value is not plain data, or has more than `maxDepth` levels */
export function encodeValue(value: unknown, maxDepth: number = Number.POSITIVE_INFINITY): string {
  if (value === undefined) return "";
  return JSON.stringify(
    toJson(value, { positions: typeof value === "object" ? new Map() : NO_OBJECTS, depth: 0, maxDepth }),
  );
}

/** @throws SyntaxError or TypeError if `encodeValue` did not produce the text */
export function decodeValue(text: string): unknown {
  if (text === "") return undefined;
  const json: unknown = JSON.parse(text);
  return text.includes('{"$":') ? fromJson(json, []) : json;
}

/** Returns a deep copy. @throws TypeError if the value is not plain data */
export function copyValue<T>(value: T): T {
  return typeof value === "object" && value !== null ? (decodeValue(encodeValue(value)) as T) : value;
}

interface Walk {
  /** The objects that have been visited, each with its position in the order of visits. */
  readonly positions: Map<object, number>;
  readonly maxDepth: number;
  depth: number;
}

const NO_OBJECTS = new Map<object, number>();

function tagged(kind: string, content?: unknown): Fields {
  return { $: kind, v: content };
}

function toJson(value: unknown, walk: Walk): unknown {
  switch (typeof value) {
    case "string":
    case "boolean":
      return value;
    case "number":
      if (Object.is(value, -0)) return tagged("number", "-0");
      return Number.isFinite(value) ? value : tagged("number", String(value));
    case "bigint":
      return tagged("bigint", value.toString());
    case "undefined":
      return tagged("undefined");
    case "object":
      return value === null ? null : objectToJson(value, walk);
    default:
      throw notPlainData(`a ${typeof value}`);
  }
}

function objectToJson(value: object, walk: Walk): unknown {
  const position = walk.positions.get(value);
  if (position !== undefined) return tagged("ref", position);
  walk.positions.set(value, walk.positions.size);
  walk.depth += 1;
  if (walk.depth > walk.maxDepth)
    throw new TypeError(`the value is nested more than ${walk.maxDepth} levels deep`);
  const json = contentsToJson(value, walk);
  walk.depth -= 1;
  return json;
}

function contentsToJson(value: object, walk: Walk): unknown {
  switch (kindOf(value)) {
    case "object":
      return fieldsToJson(value as Fields, walk);
    case "array":
      return itemsToJson(value as unknown[], walk);
    case "set":
      return tagged("set", itemsToJson(value as Set<unknown>, walk));
    case "map":
      return tagged("map", pairsToJson(value as Map<unknown, unknown>, walk));
    case "bytes":
      return tagged(
        Buffer.isBuffer(value) ? "buffer" : "bytes",
        Buffer.from(value as Uint8Array).toString("base64"),
      );
    case "date":
      return tagged("date", String((value as Date).getTime()));
  }
}

function fieldsToJson(fields: Fields, walk: Walk): unknown {
  const isBare = Object.getPrototypeOf(fields) === null;
  if (isBare || Object.hasOwn(fields, "$") || Object.hasOwn(fields, "__proto__")) {
    return tagged(isBare ? "bare" : "object", pairsToJson(Object.entries(fields), walk));
  }
  const json: Fields = {};
  for (const key of Object.keys(fields)) json[key] = toJson(fields[key], walk);
  return json;
}

function itemsToJson(items: Iterable<unknown>, walk: Walk): unknown[] {
  const json: unknown[] = [];
  for (const item of items) json.push(toJson(item, walk));
  return json;
}

/** Keys and values alternate in one list. */
function pairsToJson(pairs: Iterable<readonly [unknown, unknown]>, walk: Walk): unknown[] {
  const json: unknown[] = [];
  for (const [key, value] of pairs) json.push(toJson(key, walk), toJson(value, walk));
  return json;
}

/** Visits objects in the same order as `toJson`, and converts arrays and untagged objects in place. */
function fromJson(json: unknown, visited: object[]): unknown {
  if (typeof json !== "object" || json === null) return json;
  const fields = json as Fields;
  if (Object.hasOwn(fields, "$")) return fromTagged(fields["$"], fields["v"], visited);
  visited.push(json);
  if (Array.isArray(json)) for (let at = 0; at < json.length; at += 1) json[at] = fromJson(json[at], visited);
  else for (const key of Object.keys(fields)) fields[key] = fromJson(fields[key], visited);
  return json;
}

function fromTagged(kind: unknown, content: unknown, visited: object[]): unknown {
  const visit = <T extends object>(value: T): T => {
    visited.push(value);
    return value;
  };
  switch (kind) {
    case "undefined":
      return undefined;
    case "number":
      return Number(content);
    case "bigint":
      return BigInt(String(content));
    case "ref":
      return visited[Number(content)];
    case "date":
      return visit(new Date(Number(content)));
    case "bytes":
    case "buffer": {
      const bytes = new Uint8Array(Buffer.from(String(content), "base64"));
      return visit(kind === "buffer" ? Buffer.from(bytes.buffer) : bytes);
    }
    case "set": {
      const set = visit(new Set<unknown>());
      for (const item of content as unknown[]) set.add(fromJson(item, visited));
      return set;
    }
    case "map": {
      const map = visit(new Map<unknown, unknown>());
      readPairs(content, visited, (key, value) => map.set(key, value));
      return map;
    }
    case "bare":
    case "object": {
      const object: object = visit(kind === "bare" ? Object.create(null) : {});
      readPairs(content, visited, (key, value) => defineField(object, String(key), value));
      return object;
    }
    default:
      throw new TypeError(`unknown kind of stored value: ${String(kind)}`);
  }
}

function readPairs(content: unknown, visited: object[], add: (key: unknown, value: unknown) => void): void {
  const list = content as unknown[];
  for (let at = 0; at < list.length; at += 2)
    add(fromJson(list[at], visited), fromJson(list[at + 1], visited));
}

/** Unlike an assignment, this treats `__proto__` as an ordinary key. */
export function defineField(object: object, key: string, value: unknown): void {
  Object.defineProperty(object, key, { value, writable: true, enumerable: true, configurable: true });
}
