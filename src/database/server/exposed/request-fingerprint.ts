// Identifies a command that its client has numbered. Two callers with one fixed `client_id` may send the same input, so the caller
// counts too. But `expose.authorize` may add the time to each attempt, and a client may renew its credentials between two. So a
// fingerprint has two halves, of which a retry must match one: what was allowed for whom, and all that the hook has seen.

import { toJson } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import type { HandlerContext } from "@connectrpc/connect";
import type { DatabaseCommandRequest } from "../../../gen/raftnode/database_pb.js";
import { EXPECTED_CLUSTER_HEADER } from "../../../rpc/wire/headers.js";
import { parseJson } from "../../../util/json.js";
import { fingerprintOfBytes, fingerprintOfInput, joinHalves } from "../../ledger/fingerprint.js";
import type { DecodedInput } from "../../sending/decoded-input.js";
import { type AllowedCall, type AuthorizingReplica, tokenIn } from "./authorizer.js";

/** They differ between the attempts of one call, and do not identify a caller. */
const HEADERS_OF_ATTEMPT = new Set([
  "connect-timeout-ms",
  "grpc-timeout",
  "content-length",
  "traceparent",
  EXPECTED_CLUSTER_HEADER,
]);

export interface ReceivedCommand {
  /** Its argument is valid. */
  readonly request: DatabaseCommandRequest;
  readonly context: Pick<HandlerContext, "requestHeader">;
  readonly tokens: ReturnType<AuthorizingReplica["tokens"]>;
  readonly input: DecodedInput;
  /** Undefined without a hook. */
  readonly allowed: AllowedCall | undefined;
}

export function fingerprintOfRequest(command: ReceivedCommand): string | undefined {
  const { request, context, tokens, input, allowed } = command;
  const caller = tokens?.find(tokenIn(context.requestHeader) ?? "")?.name ?? "";
  const subject = `${request.name}\0${caller}`;
  // A hook may have changed the decoded input, and the protobuf schema of the next node's release may have another field.
  const isAsSent = allowed === undefined && input.text !== undefined;
  const ofSent = fingerprintOfInput(subject, isAsSent ? input.value : jsonOf(request));
  if (allowed === undefined || ofSent === undefined) return ofSent;
  // The log does not have the client's id, so its readers cannot guess a password in a header.
  let seen = Buffer.from(request.id?.clientId ?? []).toString("hex");
  for (const [name, value] of context.requestHeader)
    if (!HEADERS_OF_ATTEMPT.has(name)) seen += `\n${name}:${value}`;
  const ofSeen = fingerprintOfBytes(ofSent, seen);
  return joinHalves(fingerprintOfInput(subject, allowed.input) ?? ofSeen, ofSeen);
}

function jsonOf({ argument }: DatabaseCommandRequest): unknown {
  if (argument.case === "input") return toJson(ValueSchema, argument.value);
  return argument.value === undefined ? undefined : parseJson(argument.value);
}
