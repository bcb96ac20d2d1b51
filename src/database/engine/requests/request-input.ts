// The input of a command on its way to the leader, which validates it and may run another release. docs/internals/file-formats.md describes
// the text.

import { create, type DescField, type DescMessage } from "@bufbuild/protobuf";
import { protoCamelCase } from "@bufbuild/protobuf/reflect";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { parseJson } from "../../../util/json.js";
import { abridged } from "../../../util/shown.js";
import { MAX_MESSAGE_LENGTH } from "../../errors.js";
import { encodePlain, type InputCodec, type Payload, unvalidatedCodec } from "../../input/input.js";
import { encodeMessageInput } from "../../input/protobuf-input.js";
import { type FieldPaths, NO_FIELDS, undeclaredNumbers } from "../../input/undeclared-fields.js";
import { withOwnDefaults } from "../../protocol/values/message-defaults.js";
import { contentsOf, type Fields, isObject, kindOf } from "../../protocol/values/object-kinds.js";
import { decodeValue, type EncodedCopy } from "../../protocol/values/plain-data.js";

const OBJECT_START = '{"$":"object"';
/** Protobuf identifies fields by number, so a message also travels in binary. */
const BINARY_START = `${OBJECT_START},"protobuf":"`;
/** Ends every request, so that its text never equals the output of a schema. The ledger would mistake such a match for a retry. */
const END = " ";
const FIELD = "undeclared";
const VARIANT_FIELD = "dropped";

/** @param schema is needed only for a command, whose request may go to another node */
export function requestCodec(
  command: string,
  message: DescMessage | undefined,
  schema?: InputCodec,
): InputCodec {
  const forOtherNode = (request: string): string => {
    if (message !== undefined && !request.startsWith(BINARY_START)) return request;
    const input = message === undefined ? decodeValue(request) : undefined;
    const undeclared =
      message === undefined
        ? schema?.undeclaredIn?.(input, NO_FIELDS)
        : undeclaredNumbers(message, binaryOf(request), NO_FIELDS);
    if (undeclared === undefined) return request;
    const dropped = schema?.hasVariants?.() === true ? schema.droppedFrom?.(input) : undefined;
    const lists = { [FIELD]: [...undeclared], ...(dropped && { [VARIANT_FIELD]: [...dropped] }) };
    return requestOfText(withLists(request, lists));
  };
  return {
    ...unvalidatedCodec(command),
    forOtherNode,
    encode: (input) =>
      requestOfText((message && messageText(command, message, input)) ?? encodePlain(command, input)),
  };
}

/** @param text the stored form of an input */
export function requestOfText(text: string): string {
  // `join` makes a flat string. With `+`, V8 would retain every piece of the text while the request waits in a queue.
  return [text === "" ? '{"$":"undefined"}' : text, END].join("");
}

/** Returns undefined if the input is neither a message nor plain data. */
function messageText(command: string, schema: DescMessage, input: unknown): string | undefined {
  try {
    if (!hasFields(input)) return undefined;
    const fields = Object.entries(Object(rebuilt(schema, input, (_, fields) => fields)));
    return `${startOf(schema, input)},"v":${encodePlain(command, fields.flat())}}`;
  } catch {
    return undefined;
  }
}

/** Returns the start of a request. It omits the binary form if this release's schema refuses the input, which the leader's may accept. */
function startOf(schema: DescMessage, input: object): string {
  try {
    const binary = Buffer.from(encodeMessageInput(schema, Object(rebuilt(schema, input, toMessage))));
    return `${BINARY_START}${binary.toString("base64")}"`;
  } catch {
    return OBJECT_START;
  }
}

/** Returns the request without its binary form, or undefined if it has none. The fields remain, as names and values. */
export function withoutBinary(request: Payload): string | undefined {
  if (typeof request !== "string" || !request.startsWith(BINARY_START)) return undefined;
  return OBJECT_START + request.slice(request.indexOf('"', BINARY_START.length) + 1);
}

export type ParsedRequest = Payload | EncodedCopy;

/**
 * Returns what the schema of this release makes of a request.
 * @throws RaftNodeError `invalidArgument`, or `proposalDropped` if it would drop a field that the sender's release declares
 */
export function parseRequest(
  { schema, message }: { readonly schema: InputCodec; readonly message?: DescMessage | undefined },
  request: Buffer,
): ParsedRequest | Promise<ParsedRequest> {
  const text = request.toString();
  if (message === undefined) {
    const input = decodeValue(text);
    requireKnownFields(text, (skipped) => schema.undeclaredIn?.(input, skipped));
    requireKeptFields(text, () => schema.droppedFrom?.(input));
    return parsePlain(schema, input);
  }
  if (!text.startsWith(BINARY_START)) return schema.encode(rebuilt(message, decodeValue(text), toMessage));
  const binary = binaryOf(text);
  requireKnownFields(text, (skipped) => undeclaredNumbers(message, binary, skipped));
  return binary;
}

function binaryOf(request: string): Buffer {
  return Buffer.from(request.slice(BINARY_START.length, request.indexOf('"', BINARY_START.length)), "base64");
}

/** Like `parseRequest`, for decoded input of a schema that is no protobuf message. */
export function parsePlain(schema: InputCodec, input: unknown): ParsedRequest | Promise<ParsedRequest> {
  return (schema.encodeAndCopy ?? schema.encode)(input);
}

/** Returns the properties and the cases of a message, at any depth, that its schema neither declares nor reserves. */
export function undeclaredInMessage(schema: DescMessage, input: unknown): FieldPaths {
  const found = new Set<string>();
  rebuilt(schema, input, ({ members, proto }, fields) => {
    for (const [name, value] of Object.entries(fields)) {
      const member = members.find(({ localName }) => localName === name);
      const given: unknown = member?.kind === "oneof" ? Object(value).case : name;
      if (value === undefined || typeof given !== "string") continue;
      const isDeclared =
        member?.kind === "oneof"
          ? member.fields.some(({ localName }) => localName === given)
          : member !== undefined;
      if (!isDeclared && !proto.reservedName.map(protoCamelCase).includes(given)) found.add(given);
    }
  });
  return found;
}

type Build = (schema: DescMessage, fields: Fields) => unknown;

function toMessage(schema: DescMessage, fields: Fields): unknown {
  return Object.assign(create(schema, fields), fields["$unknown"] ? { $unknown: fields["$unknown"] } : {});
}

/**
 * Builds each message anew from the fields that are set. protobuf-es takes an object with a `$typeName` for complete, although it
 * may come from a release that lacks a field.
 */
function rebuilt(schema: DescMessage | undefined, value: unknown, build: Build): unknown {
  if (schema === undefined || !hasFields(value)) return value;
  const { $typeName: _, ...fields }: Fields = { ...value };
  for (const field of schema.fields) {
    if (field.message === undefined || isJsonObject(field)) continue;
    const name = field.oneof?.localName ?? field.localName;
    const content = fields[name];
    if (!isObject(content)) continue;
    const each = (item: unknown): unknown => rebuilt(field.message, item, build);
    if (field.oneof !== undefined) {
      const { case: chosen, value: item }: Fields = { ...content };
      if (chosen === field.localName) fields[name] = { case: chosen, value: each(item) };
    } else if (field.fieldKind === "message") fields[name] = each(content);
    else if (Array.isArray(content)) fields[name] = content.map(each);
    else if (kindOf(content) === "object")
      fields[name] = Object.fromEntries(Object.entries(content).map(([key, item]) => [key, each(item)]));
  }
  return build(schema, fields);
}

/** @throws TypeError if the value is neither a message nor plain data */
function hasFields(value: unknown): value is object {
  return isObject(value) && kindOf(withOwnDefaults(value)) === "object";
}

/** protobuf-es represents such a field as JSON, not as a message. */
function isJsonObject({ message, parent }: DescField): boolean {
  return message?.typeName === "google.protobuf.Struct" && parent.typeName !== "google.protobuf.Value";
}

/** Lists the fields of one input that this release does not declare. See `undeclaredFields`. */
type FindUndeclared = (skipped: FieldPaths) => FieldPaths | undefined;

/**
 * Keeps a leader from running a command without a field that only the sender's release declares. Callers often pass fields that no
 * release declares, such as a whole row, so the request lists those in its field `undeclared`. The leader may drop only them. Adds the
 * list to the first object in the stored form of an input. That object gets a tag, because decoders of every version ignore the further
 * fields of a tagged one.
 */
function withLists(text: string, lists: Readonly<Record<string, readonly string[]>>): string {
  const root = [parseJson(text)];
  const place = firstObjectIn(root);
  if (place === undefined) return text;
  const { parent, at, object } = place;
  const tagged = Object.hasOwn(object, "$") ? object : { $: "object", v: contentsOf(object, "object") };
  parent[at] = { ...tagged, ...lists };
  return JSON.stringify(root[0]);
}

/** A request without the list comes from this node. @throws RaftNodeError `proposalDropped` */
function requireKnownFields(text: string, find: FindUndeclared): void {
  if (!text.includes(`"${FIELD}":`) || (find(NO_FIELDS)?.size ?? 0) === 0) return;
  const listed = listIn(text, FIELD);
  if (listed !== undefined) requireNone(find(listed));
}

/**
 * `undeclared` merges the variants of a union, and leaders of every version rely on that. So a sender whose schema has variants also
 * lists, as `dropped`, what the variant that applies drops.
 * @throws RaftNodeError `proposalDropped`
 */
function requireKeptFields(text: string, findDropped: () => FieldPaths | undefined): void {
  if (!text.includes(`"${VARIANT_FIELD}":`)) return;
  const dropped = findDropped() ?? NO_FIELDS;
  const listed = dropped.size === 0 ? undefined : listIn(text, VARIANT_FIELD);
  if (listed === undefined) return;
  // Of an object that the sender drops whole, the leader may drop any part.
  const isListed = (path: string): boolean =>
    listed.has(path) || (path.includes(".") && isListed(path.slice(0, path.lastIndexOf("."))));
  requireNone([...dropped].filter((path) => !isListed(path)));
}

function listIn(text: string, name: string): FieldPaths | undefined {
  const object = firstObjectIn([parseJson(text)])?.object;
  const listed = object !== undefined && Object.hasOwn(object, "$") ? object[name] : undefined;
  return Array.isArray(listed) ? new Set(listed) : undefined;
}

function requireNone(unknownFields: Iterable<string> = []): void {
  const [unknown] = unknownFields;
  if (unknown === undefined) return;
  throw new RaftNodeError(
    "proposalDropped",
    `the leader's release lacks the field ${abridged(unknown, MAX_MESSAGE_LENGTH)}, which the calling node's declares for this command: ` +
      "finish the deployment, and send a field only while every node accepts it",
  );
}

interface Place {
  readonly parent: unknown[];
  readonly at: number;
  readonly object: Fields;
}

function firstObjectIn(parent: unknown[]): Place | undefined {
  for (const [at, item] of parent.entries()) {
    if (!isObject(item)) continue;
    const place = Array.isArray(item) ? firstObjectIn(item) : { parent, at, object: item as Fields };
    if (place !== undefined) return place;
  }
  return undefined;
}
