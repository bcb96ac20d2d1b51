// Validates and encodes the input of a command. The log stores the validated value, so defaults and transforms run once, and a
// later change to a schema does not affect entries that are replayed.

import type { DescMessage, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { abridged } from "../../util/shown.js";
import { messageOf } from "../../util/thrown.js";
import { MAX_MESSAGE_LENGTH } from "../errors.js";
import {
  decodeValue,
  type EncodedCopy,
  type EncodeOptions,
  encodeAndCopy,
  encodeValue,
} from "../protocol/values/plain-data.js";
import { messageWithPath } from "../protocol/values/value-path.js";
import { decodeMessageInput, encodeMessageInput } from "./protobuf-input.js";
import { SchemaOutlines } from "./schema-outline.js";
import type { Issue, StandardSchema, Validate, Validation } from "./standard-schema.js";
import { type FieldPaths, undeclaredFields } from "./undeclared-fields.js";
import { UnknownFields } from "./unknown-fields.js";
import { isZodSchema, zodValidator } from "./zod-validator.js";
import { guardZod3, isZod3Schema } from "./zod3-guard.js";

/** A protobuf message schema, or a schema of a Standard Schema library such as zod or valibot. */
export type InputSchema = DescMessage | StandardSchema;

/** The type that callers pass for a schema. */
export type InputOf<Schema> = Schema extends DescMessage
  ? MessageInitShape<Schema>
  : Schema extends StandardSchema
    ? NonNullable<Schema["~standard"]["types"]>["input"]
    : undefined;

/** The type that handlers receive for a schema. */
export type ParsedInputOf<Schema> = Schema extends DescMessage
  ? MessageShape<Schema>
  : Schema extends StandardSchema
    ? NonNullable<Schema["~standard"]["types"]>["output"]
    : undefined;

/** Encoded input is text (plain data) or bytes (protobuf). */
export type Payload = string | Uint8Array;

export interface InputCodec {
  /** @throws RaftNodeError `invalidArgument` */
  encode(input: unknown): Payload | Promise<Payload>;
  /** Like `encode`, for a caller that would decode the text at once. Only a codec of plain data has it. */
  encodeAndCopy?(input: unknown): EncodedCopy | Promise<EncodedCopy>;
  /** @internal Only the codec of a Standard Schema has it. See `undeclaredFields`. */
  undeclaredIn?(input: unknown, skipped: FieldPaths): FieldPaths | undefined;
  /** @internal Only the codec of a Standard Schema has it. See `UnknownFields`. */
  droppedFrom?(input: unknown): FieldPaths;
  /** @internal Only the codec of a Standard Schema has it. See `UnknownFields.hasVariants`. */
  hasVariants?(): boolean;
  /** @internal Only the codec of a Standard Schema has it. See `SchemaOutlines.declares`. */
  declares?(path: readonly string[]): boolean;
  /** @internal Returns the form of a payload for another node. Only the codec of a database's requests has it. */
  forOtherNode?(payload: string): string;
  /** @param isOrdered see the feature `orderedInput` */
  decode(payload: Buffer, isOrdered?: boolean): unknown;
}

const MAX_REPORTED_ISSUES = 5;
/** A message or a path may quote the input, whatever its size. */
const MAX_ISSUE_LENGTH = 800;
/** A handler that recurses over deeper input could overflow the call stack. */
const MAX_DEPTH = 100;

export function isInputSchema(value: unknown): value is InputSchema {
  if ((typeof value !== "object" && typeof value !== "function") || value === null) return false;
  return "~standard" in value || ("kind" in value && value.kind === "message");
}

export function inputCodec(command: string, schema: InputSchema | undefined): InputCodec {
  if (schema === undefined) return withoutInput(command);
  return "~standard" in schema ? standardCodec(command, schema) : protobufCodec(command, schema);
}

/** Encodes an input as the caller has passed it. */
export function unvalidatedCodec(command: string): InputCodec {
  return {
    encode: (input) => encodePlain(command, input),
    decode: (payload) => decodeValue(payload.toString()),
  };
}

/** @throws RaftNodeError `invalidArgument` */
export function encodePlain(command: string, input: unknown): string {
  return encodeWith(encodeValue, command, input);
}

type Encode<Encoded> = (value: unknown, options: EncodeOptions) => Encoded;

function encodeWith<Encoded>(encode: Encode<Encoded>, command: string, input: unknown): Encoded {
  try {
    return encode(input, { maxDepth: MAX_DEPTH, acceptsDefaults: true });
  } catch (error) {
    throw invalidInput(command, messageWithPath(error), error);
  }
}

function withoutInput(command: string): InputCodec {
  return {
    encode(input) {
      if (input === undefined) return "";
      throw invalidInput(
        command,
        "the command takes no input unless its definition has an `input` schema. Pass options as the second argument",
      );
    },
    decode: () => undefined,
  };
}

function protobufCodec(command: string, schema: DescMessage): InputCodec {
  return {
    encode(input) {
      if (typeof input !== "object" || input === null) {
        throw invalidInput(command, `expected an object with the fields of ${schema.typeName}`);
      }
      try {
        return encodeMessageInput(schema, input);
      } catch (error) {
        throw invalidInput(command, messageOf(error), error);
      }
    },
    decode: (payload, isOrdered = true) => decodeMessageInput(schema, payload, isOrdered),
  };
}

function standardCodec(command: string, schema: StandardSchema): InputCodec {
  if (isZod3Schema(schema)) guardZod3(schema);
  const validate: Validate = isZodSchema(schema)
    ? zodValidator(schema)
    : (value) => schema["~standard"].validate(value);
  const validating = <Encoded>(encode: Encode<Encoded>): ((input: unknown) => Encoded | Promise<Encoded>) => {
    const encodeValid = (validation: Validation<unknown>): Encoded => {
      if (validation.issues !== undefined && validation.issues !== null) {
        throw invalidInput(command, describeIssues(validation.issues), validation.issues);
      }
      return encodeWith(encode, command, validation.value);
    };
    return (input) => {
      const validation = validate(input);
      return "then" in validation ? validation.then(encodeValid) : encodeValid(validation);
    };
  };
  const outlines = new SchemaOutlines(schema);
  const unknownFields = new UnknownFields(outlines);
  return {
    droppedFrom: (input) => unknownFields.in(input),
    hasVariants: () => unknownFields.hasVariants,
    undeclaredIn: (input, skipped) => undeclaredFields(outlines, input, skipped),
    declares: (path) => outlines.declares(path),
    encode: validating(encodeValue),
    encodeAndCopy: validating(encodeAndCopy),
    decode: (payload) => decodeValue(payload.toString()),
  };
}

function describeIssues(issues: readonly Issue[]): string {
  const lines = issues.slice(0, MAX_REPORTED_ISSUES).map(({ message, path = [] }) => {
    const keys = path.map((segment) => String(typeof segment === "object" ? segment.key : segment));
    return abridged(keys.length === 0 ? message : `${keys.join(".")}: ${message}`, MAX_ISSUE_LENGTH);
  });
  if (issues.length > lines.length) lines.push(`and ${issues.length - lines.length} more`);
  return lines.join("; ");
}

function invalidInput(command: string, problem: string, cause?: unknown): RaftNodeError {
  const message = `invalid input for command ${command}: ${abridged(problem, MAX_MESSAGE_LENGTH)}`;
  return new RaftNodeError("invalidArgument", message, { cause });
}
