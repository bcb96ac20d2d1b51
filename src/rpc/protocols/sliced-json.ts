// Encodes a large message as JSON over several turns of the event loop. A list of 100,000 entries would block it for a second.

import { type DescField, type JsonWriteOptions, toJson, toJsonString } from "@bufbuild/protobuf";
import {
  isReflectList,
  isReflectMessage,
  type ReflectList,
  type ReflectMessage,
  reflect,
} from "@bufbuild/protobuf/reflect";
import { Lane } from "../../util/lane.js";
import { systemClock } from "../../util/system-clock.js";
import { ByteChain, type Encoded } from "../wire/byte-chain.js";

type Options = Partial<JsonWriteOptions>;

/** The weight of one slice. Every value weighs one, and bytes and text one more for each BYTES_PER_WEIGHT. */
const SLICE_WEIGHT = 4_096;
const BYTES_PER_WEIGHT = 32;
/** The memory budget counts a response without a reservation only once it is encoded. Further ones are therefore encoded in one turn. */
const MAX_IN_PROGRESS = 2;

let inProgress = 0;

/** Returns a promise only for a large message, which must not change until then. Its largest fields come last. */
export function encodeJson(
  message: ReflectMessage,
  options: Options,
  isReserved = false,
): Encoded | Promise<Encoded> {
  if ((inProgress >= MAX_IN_PROGRESS && !isReserved) || !isLarge(message))
    return Buffer.from(toJsonString(message.desc, message.message, options));
  inProgress += 1;
  return encodeInTurns(piecesOfMessage(message, options)).finally(() => {
    inProgress -= 1;
  });
}

async function encodeInTurns(texts: Iterable<string>): Promise<Encoded> {
  const pieces: Buffer[] = [];
  for (const text of texts) {
    pieces.push(Buffer.from(text));
    await Lane.of(systemClock, "responses").next();
  }
  return new ByteChain(pieces);
}

function* piecesOfMessage(message: ReflectMessage, options: Options): Generator<string> {
  const large = message.fields.filter((field) => message.isSet(field) && isLarge(message.get(field)));
  const rest = reflect(message.desc, { ...message.message });
  for (const field of large) rest.clear(field);
  const names = large.map((field) => nameOf(field, options));
  const members = Object.entries(toJson(rest.desc, rest.message, options) ?? {});
  const head = JSON.stringify(Object.fromEntries(members.filter(([name]) => !names.includes(name))));
  yield head.slice(0, -1);
  for (const [at, field] of large.entries()) {
    yield `${at === 0 && head === "{}" ? "" : ","}${JSON.stringify(names[at])}:`;
    const value = message.get(field);
    if (isReflectList(value)) yield* piecesOfList(message, value, options);
    else if (isReflectMessage(value)) yield* piecesOfMessage(value, options);
    else if (value instanceof Uint8Array) yield `"${base64Of(value)}"`;
  }
  yield "}";
}

function* piecesOfList({ desc }: ReflectMessage, list: ReflectList, options: Options): Generator<string> {
  const field = list.field();
  for (let at = 0; at < list.size;) {
    const separator = at === 0 ? "[" : ",";
    const first = list.get(at);
    if (isReflectMessage(first) && isLarge(first)) {
      yield separator;
      yield* piecesOfMessage(first, options);
      at += 1;
      continue;
    }
    const slice = reflect(desc);
    const items = slice.get(field);
    for (let weight = weightOf(first); at < list.size; weight += weightOf(list.get(at))) {
      if (items.size > 0 && weight > SLICE_WEIGHT) break;
      items.add(list.get(at));
      at += 1;
    }
    const members = Object.entries(toJson(desc, slice.message, options) ?? {});
    yield separator + JSON.stringify(Object.fromEntries(members)[nameOf(field, options)]).slice(1, -1);
  }
  yield "]";
}

/** protobuf-es appends one character at a time, which takes 40 times the memory of the bytes. */
function base64Of({ buffer, byteOffset, length }: Uint8Array): string {
  return Buffer.from(buffer, byteOffset, length).toString("base64");
}

function nameOf({ name, jsonName }: DescField, { useProtoFieldName }: Options): string {
  return useProtoFieldName === true ? name : jsonName;
}

/** Whether the value is heavy and can be split. Well-known types cannot, because they have JSON forms of their own. */
function isLarge(value: unknown): boolean {
  const canSplit =
    value instanceof Uint8Array ||
    isReflectList(value) ||
    (isReflectMessage(value) && !value.desc.typeName.startsWith("google.protobuf."));
  return canSplit && weightOf(value) > SLICE_WEIGHT;
}

/** Stops counting above SLICE_WEIGHT. */
function weightOf(value: unknown): number {
  if (typeof value === "string" || value instanceof Uint8Array) return 1 + value.length / BYTES_PER_WEIGHT;
  let weight = 1;
  if (isReflectMessage(value)) {
    for (const field of value.fields) if (value.isSet(field)) weight += weightOf(value.get(field));
  } else if (isReflectList(value)) {
    for (let at = 0; at < value.size && weight <= SLICE_WEIGHT; at += 1) weight += weightOf(value.get(at));
  }
  return weight;
}
