// Encodes the commands, and checks them before they are proposed. Whatever passes is cheap to apply, and cannot make LMDB throw.

import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { RaftNodeError } from "raft-node";
import { type Change, ChangeSchema } from "./gen/placement_pb.ts";

export type Request = Exclude<Change["request"], { case: undefined }>;
export type RequestInit = NonNullable<MessageInitShape<typeof ChangeSchema>["request"]>;

/** A release that adds a command gives it the next format. */
export const FORMATS = { registerBroker: 1, createTopic: 1, expireBroker: 1 };
export const NEWEST_FORMAT = Math.max(...Object.values(FORMATS));

const MAX_COMMAND_BYTES = 1_024;
const MAX_BROKER_ID = 1_000;
const MAX_PARTITIONS = 1_000;
/** Names become keys, which LMDB limits to 1,978 bytes. */
const NAME = /^[!-~]{1,255}$/;

export function encodeCommand(request: RequestInit): Uint8Array {
  return toBinary(ChangeSchema, create(ChangeSchema, { request }));
}

/** Throws at a command of a later release too. That stops this node, which would diverge if it skipped the command. */
export function decodeCommand(command: Uint8Array): Request {
  const { request } = fromBinary(ChangeSchema, command);
  if (request.case === undefined) throw new Error("this release does not know the command");
  return request;
}

export function checkCommand(command: Uint8Array): void {
  if (command.length > MAX_COMMAND_BYTES) refuse(`a request must have at most ${MAX_COMMAND_BYTES} bytes`);
  let request: Request;
  try {
    request = decodeCommand(command);
  } catch (error) {
    refuse(`the command cannot be decoded: ${error}`);
  }
  switch (request.case) {
    case "registerBroker":
      checkNumber("id", request.value.id, MAX_BROKER_ID);
      checkName("address", request.value.address);
      break;
    case "createTopic":
      checkName("name", request.value.name);
      checkNumber("partitions", request.value.partitions, MAX_PARTITIONS);
      break;
  }
}

export function checkName(field: string, value: string): void {
  if (!NAME.test(value)) refuse(`${field} must have 1 to 255 printable ASCII characters, and no space`);
}

function checkNumber(field: string, value: number, max: number): void {
  if (value < 1 || value > max) refuse(`${field} must be between 1 and ${max}`);
}

function refuse(message: string): never {
  throw new RaftNodeError("invalidArgument", message);
}
