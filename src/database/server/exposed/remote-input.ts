// Turns the input of a remote call into plain data. It comes from outside, so the cost of validating it is bounded first.

import { type DescMessage, fromJson, toJson } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import type { HandlerContext } from "@connectrpc/connect";
import type { DatabaseCommandRequest } from "../../../gen/raftnode/database_pb.js";
import { invalid, RaftNodeError } from "../../../raft/runtime/errors.js";
import { responseMemoryOf } from "../../../rpc/memory/reservation.js";
import { parseJson } from "../../../util/json.js";
import { abridged } from "../../../util/shown.js";
import { messageOf } from "../../../util/thrown.js";
import {
  type ParsedRequest,
  parsePlain,
  parseRequest,
  requestCodec,
} from "../../engine/requests/request-input.js";
import { parseJsonText, requireExactNumbers } from "../../protocol/values/json-text.js";
import { contentsOf, isObject, kindOf } from "../../protocol/values/object-kinds.js";
import { DecodedInput } from "../../sending/decoded-input.js";
import type { QuerySchema } from "./exposure.js";
import { AS_PLAIN_DATA, decodedBytesOf } from "./json-memory.js";

type Argument = DatabaseCommandRequest["argument"];

const MAX_DEPTH = 100;
const MAX_BIGINT_LENGTH = 5_000;
const MAX_PROBLEM_LENGTH = 500;
/** The charge for a request covers a text up to this length, even if it is decoded. */
const MAX_UNRESERVED_LENGTH = 1_024;

export interface InputRules {
  /** Names the call in errors, as in "command book". */
  readonly subject: string;
  /** It is set if the schema is that of a protobuf message. */
  readonly message: DescMessage | undefined;
  readonly maxLength: number;
  /** Whether `expose.authorize` is going to see the input. */
  readonly isForHook: boolean;
}

/**
 * Counts an input that is going to wait in its decoded form against the budget of calls, which has charged only its text. Returns a
 * promise if the call has to wait for that memory before it decodes the input.
 */
export function reserveForInput(
  argument: Argument,
  context: HandlerContext,
  purpose: "read" | "write",
): Promise<void> | undefined {
  if (argument.case !== "inputText" || argument.value.length <= MAX_UNRESERVED_LENGTH) return undefined;
  const memory = responseMemoryOf(context, purpose);
  const bytes = decodedBytesOf(argument.value, AS_PLAIN_DATA);
  if (memory.tryReserve(bytes)) return undefined;
  return memory.reserve(bytes, context.signal).then(() => context.signal.throwIfAborted());
}

/** @throws RaftNodeError `invalidArgument` or `tooLarge` */
export function remoteInput(
  argument: Argument,
  { subject, message, maxLength, isForHook }: InputRules,
): DecodedInput {
  if (argument.case === undefined) return new DecodedInput(undefined);
  try {
    const json = argument.case === "input" ? toJson(ValueSchema, argument.value) : null;
    const text = argument.case === "input" ? JSON.stringify(json, refuseUnsafeInteger) : argument.value;
    if (text.length <= maxLength) {
      if (message !== undefined && argument.case === "input")
        return new DecodedInput(fromJson(message, json));
      const input = isOrdinaryJson(text) ? ordinaryInput(text) : taggedInput(text, maxLength);
      if (isForHook && message !== undefined) requireNoUnknownFields(input?.value);
      if (input !== undefined) return input;
    }
  } catch (error) {
    throw invalid(`invalid input for ${subject}: ${abridged(messageOf(error), MAX_PROBLEM_LENGTH)}`);
  }
  throw new RaftNodeError("tooLarge", `the input of ${subject} exceeds ${maxLength} bytes: send less data`);
}

/** Whether the text has no tags, and survives UTF-8. Such a text is a stored form as it is. */
function isOrdinaryJson(text: string): boolean {
  return !text.includes('"$"') && !text.includes("\\u0024") && text.isWellFormed();
}

/** Without tags there are no references, so the value is no larger than its text. */
function ordinaryInput(text: string): DecodedInput {
  const value = parseJson(text);
  requireExactNumbers(text);
  if (isObject(value)) requireShallow(value, 0);
  return new DecodedInput(value, text);
}

/** Returns undefined if the value is too large. */
function taggedInput(text: string, maxLength: number): DecodedInput | undefined {
  const value = parseJsonText(text, { maxBigintLength: MAX_BIGINT_LENGTH });
  return expandedSize(value, new Map(), 0) <= maxLength ? new DecodedInput(value) : undefined;
}

function requireShallow(json: object, depth: number): void {
  requireDepth(depth);
  for (const item of Array.isArray(json) ? json : Object.values(json))
    if (isObject(item)) requireShallow(item, depth + 1);
}

function requireDepth(depth: number): void {
  if (depth >= MAX_DEPTH) throw new TypeError(`the value is nested more than ${MAX_DEPTH} levels deep`);
}

/**
 * A schema visits a shared object once for each reference, so a short text could stand for billions of values.
 * @param sizes has undefined for the objects that contain the value
 */
function expandedSize(value: unknown, sizes: Map<object, number | undefined>, depth: number): number {
  if (typeof value === "string" || typeof value === "bigint") return 1 + String(value).length;
  if (!isObject(value)) return 1;
  const known = sizes.get(value);
  if (known !== undefined) return known;
  if (sizes.has(value)) throw new TypeError("the input of a remote call cannot contain itself");
  requireDepth(depth);
  sizes.set(value, undefined);
  let size = ArrayBuffer.isView(value) ? 1 + value.byteLength : 1;
  for (const item of contentsOf(value, kindOf(value))) size += expandedSize(item, sizes, depth + 1);
  sizes.set(value, size);
  return size;
}

/** `input` arrives as doubles, so the digits of a 64-bit id are already lost. Larger numbers are taken for floats. */
function refuseUnsafeInteger(_: string, value: unknown): unknown {
  if (typeof value !== "number" || Math.abs(value) <= Number.MAX_SAFE_INTEGER || Math.abs(value) >= 1e21)
    return value;
  throw new RangeError(
    `a number of about ${value} may have been rounded: write it as a string, or as a bigint such as {"$":"bigint","v":"7"}`,
  );
}

/**
 * protobuf-es writes a message's `$unknown` after its other fields, and the last value of a field wins. So those bytes could replace
 * a field that `expose.authorize` has checked or set.
 */
function requireNoUnknownFields(value: unknown): void {
  if (!isObject(value)) return;
  if ("$unknown" in value && isObject(value.$unknown))
    throw new TypeError("unknown fields cannot be authorized: remove $unknown from the message");
  for (const item of contentsOf(value, kindOf(value))) requireNoUnknownFields(item);
}

/** Validates the argument of a query or a view as the leader does the input of a command. @throws RaftNodeError `invalidArgument` */
export async function readArgument(
  kind: "command" | "query" | "view",
  name: string,
  query: QuerySchema | undefined,
  input: unknown,
): Promise<unknown> {
  if (query === undefined) {
    if (input === undefined) return undefined;
    throw invalid(`${kind} ${name} takes no input, unless the node's option expose gives it a schema`);
  }
  try {
    const parsed = await parseArgument(name, query, input);
    return typeof parsed === "object" && "text" in parsed
      ? parsed.copy
      : query.schema.decode(Buffer.from(parsed));
  } catch (error) {
    if (!(error instanceof RaftNodeError)) throw error;
    throw new RaftNodeError(error.code, error.message.replace("command", kind), { cause: error.cause });
  }
}

async function parseArgument(name: string, query: QuerySchema, input: unknown): Promise<ParsedRequest> {
  if (query.message === undefined) return parsePlain(query.schema, input);
  return parseRequest(query, Buffer.from(await requestCodec(name, query.message).encode(input)));
}
