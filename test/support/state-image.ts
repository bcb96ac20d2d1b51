// Serialises a value as text that is equal exactly when the values are. Fields are sorted by name, and private `#fields` are read
// through the inspector. Fields added to the core later are included automatically.

import { Session } from "node:inspector";
import type { RawNode } from "../../src/raft/core/index.js";

/**
 * Fields that are not state. `#scratch` has no meaning between calls, and `#sortedIds` is computed lazily. `heldPreVote` is an
 * input that has not been handled yet, like a message that is still in the network.
 */
const DERIVED: ReadonlySet<string> = new Set(["#scratch", "#sortedIds", "heldPreVote"]);

/** Serialises a node's whole state: role, log, tracker, outbox, outstanding Readys and storage. */
export function stateImage(node: RawNode): string {
  return imageOf(node);
}

/** Returns one line per reachable value, as `path = text`. A repeated object is written as `see path`. */
export function imageOf(value: unknown): string {
  const lines: string[] = [];
  const known = new Map<object, string>();
  const walk = (path: string, inside: unknown): void => {
    if (!isObject(inside)) {
      lines.push(`${path} = ${primitive(inside)}`);
      return;
    }
    if (inside instanceof Uint8Array) {
      lines.push(`${path} = <${[...inside].join(" ")}>`);
      return;
    }
    const before = known.get(inside);
    if (before !== undefined) {
      lines.push(`${path} = see ${before}`);
      return;
    }
    known.set(inside, path);
    const fields = fieldsOf(inside);
    lines.push(`${path} = ${inside.constructor.name} of ${fields.length}`);
    for (const [name, field] of fields) walk(`${path}.${name}`, field);
  };
  walk("", value);
  return lines.join("\n");
}

function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}

function primitive(value: unknown): string {
  switch (typeof value) {
    case "bigint":
      return `${value}n`;
    case "string":
      return JSON.stringify(value);
    case "function":
      return "function";
    default:
      return String(value);
  }
}

type Field = readonly [name: string, value: unknown];

function fieldsOf(holder: object): Field[] {
  if (Array.isArray(holder)) return holder.map((element, position) => [String(position), element]);
  if (holder instanceof Map) {
    return [...holder].map(([key, element]) => [`[${primitive(key)}]`, element]);
  }
  if (holder instanceof Set) return [...holder].map((element, position) => [`{${position}}`, element]);
  const open: Field[] = Object.entries(holder);
  const hidden = mayHide(holder) ? privateFields(holder) : [];
  return [...open, ...hidden]
    .filter(([name]) => !DERIVED.has(name))
    .sort(([one], [other]) => (one < other ? -1 : one > other ? 1 : 0));
}

const hiding = new Map<object, boolean>();

/** Only a class with a `#` in its source can have private fields. The inspector is slow, so it is not used for others. */
function mayHide(holder: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(holder);
  if (!isObject(prototype)) return false;
  const known = hiding.get(prototype);
  if (known !== undefined) return known;
  const hides = String(prototype.constructor).includes("#") || mayHide(prototype);
  hiding.set(prototype, hides);
  return hides;
}

/** Passes values between the inspector and this module. */
const exchange: { holder: object | undefined; taken: unknown } = { holder: undefined, taken: undefined };
const EXCHANGE = "stateImageExchange";
Object.defineProperty(globalThis, EXCHANGE, { value: exchange, configurable: true });

const session = new Session();
session.connect();

function privateFields(holder: object): Field[] {
  exchange.holder = holder;
  const { result } = post("Runtime.evaluate", {
    expression: `${EXCHANGE}.holder`,
    objectGroup: EXCHANGE,
  });
  const { privateProperties } = post("Runtime.getProperties", {
    objectId: idOf(result),
    ownProperties: true,
  });
  const fields = listOf(privateProperties).map((property): Field => {
    const { name, value } = recordOf(property);
    // A private method or accessor is code.
    return [String(name), value === undefined ? "code" : plainValue(recordOf(value))];
  });
  post("Runtime.releaseObjectGroup", { objectGroup: EXCHANGE });
  return fields;
}

function plainValue(remote: Record<string, unknown>): unknown {
  if (remote["objectId"] === undefined) {
    return remote["type"] === "bigint"
      ? BigInt(String(remote["unserializableValue"]).slice(0, -1))
      : (remote["value"] ?? remote["unserializableValue"] ?? remote["subtype"]);
  }
  post("Runtime.callFunctionOn", {
    objectId: remote["objectId"],
    functionDeclaration: `function () { ${EXCHANGE}.taken = this; }`,
  });
  return exchange.taken;
}

/** An inspector session on the current thread responds before `post` returns. */
function post(method: string, parameters: object): Record<string, unknown> {
  let response: unknown;
  session.post(method, parameters, (error, result?: object) => {
    if (error !== null) throw error;
    response = result;
  });
  return recordOf(response);
}

function idOf(remote: unknown): unknown {
  return recordOf(remote)["objectId"];
}

function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

function recordOf(value: unknown): Record<string, unknown> {
  if (!isObject(value)) throw new Error(`the inspector returned ${String(value)}`);
  return Object.fromEntries(Object.entries(value));
}
