// DatabaseService serves the commands, queries, views, leases and changes that the option `expose` lists. It calls the replica as the application
// does, so a remote call has the same guarantees.

import { hash } from "node:crypto";
import { type MessageInitShape, toJson } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import { ConnectError, type ConnectRouter, type HandlerContext } from "@connectrpc/connect";
import { ReadConsistency, type WriteId } from "../../../gen/raftnode/common_pb.js";
import {
  type DatabaseCommandRequest,
  type DatabaseCommandResponseSchema,
  type DatabaseQueryRequest,
  type DatabaseQueryResponseSchema,
  DatabaseService,
} from "../../../gen/raftnode/database_pb.js";
import { CommandFailed, problemOf } from "../../../protocol/command-errors.js";
import { CommandRejected } from "../../../protocol/command-rejected.js";
import type { FolderRecords } from "../../../protocol/folder-records.js";
import { IDEMPOTENCY_KEY_HEADER } from "../../../protocol/retry-safety.js";
import type { LogIndex } from "../../../raft/core/types.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import type { StateReadOptions } from "../../../raft/routing/local-client.js";
import type { CallOptions } from "../../../raft/runtime/calls/calls.js";
import { invalid, RaftNodeError } from "../../../raft/runtime/errors.js";
import { responseMemoryOf } from "../../../rpc/memory/reservation.js";
import { lazyContextOf } from "../../../server/services/leader/lazy-call-context.js";
import type { LeaderCalls } from "../../../server/services/leader/leader-calls.js";
import { explainAbort } from "../../../server/services/leader/rpc-request.js";
import type { Clock } from "../../../util/clock.js";
import { parseJson } from "../../../util/json.js";
import { MAX_RESULT_LENGTH } from "../../handlers/budget.js";
import { SESSION_ID_BYTES } from "../../ledger/entry-format.js";
import { fingerprintOfBytes, fingerprintOfInput, joinHalves } from "../../ledger/fingerprint.js";
import type { Ledger } from "../../ledger/ledger.js";
import { encodeValue } from "../../protocol/values/plain-data.js";
import type { ReplicaHandle } from "../../replica/replica-handle.js";
import { queryRejections } from "../../replica/run-query.js";
import {
  CLIENT_ID,
  type OptionsWithId,
  REQUEST_FINGERPRINT,
  SessionExpired,
} from "../../sending/client-id.js";
import { DECODED_INPUT, type DecodedInput, type OptionsWithInput } from "../../sending/decoded-input.js";
import { type AllowedCall, Authorizer, type AuthorizingReplica, tokenIn } from "./authorizer.js";
import { ExposedFeeds, type FeedSource } from "./exposed-feed.js";
import { ExposedLeases } from "./exposed-leases.js";
import { ExposedViews, type ViewingReplica } from "./exposed-views.js";
import type { Exposure } from "./exposure.js";
import { historyIdOf } from "./history-id.js";
import { deadlineOf } from "./remote-deadline.js";
import { readArgument, remoteInput, reserveForInput } from "./remote-input.js";
import {
  afterEarlierAttempt,
  handlerFailed,
  notExposed,
  rejectionText,
  sessionExpired,
  toValueInTurn,
  withIssues,
} from "./remote-output.js";
import { unknownFieldError } from "./unknown-fields.js";

/** The part of a group that this service uses. */
export interface ExposedReplica extends FeedSource, AuthorizingReplica, ViewingReplica {
  readonly commands: object;
  readonly queries: object;
  readonly node: FeedSource["node"] & { readonly commit: LogIndex };
  readonly calls: Pick<LeaderCalls, "read" | "follow" | "requireMember" | "own">;
  readonly stateMachine: FeedSource["stateMachine"] & { readonly ledger: Pick<Ledger, "knows"> };
}

export interface DatabaseRoutesOptions {
  readonly replica: ExposedReplica;
  readonly handle: ReplicaHandle;
  readonly exposure: Exposure;
  /** The largest input, which is that of a log entry. */
  readonly maxInputBytes: number;
  readonly clock: Clock;
  /** Returns the current records of the cluster's data folders. */
  readonly folders: () => FolderRecords;
}

interface ServiceParts extends DatabaseRoutesOptions {
  readonly authorizer: Authorizer | undefined;
}

/** Any other level is linearizable. */
const CONSISTENCIES = new Map<ReadConsistency, StateReadOptions["consistency"]>([
  [ReadConsistency.LEADER_LEASE, "leaderLease"],
  [ReadConsistency.SERIALIZABLE, "serializable"],
]);

export function databaseRoutes(options: DatabaseRoutesOptions): (router: ConnectRouter) => void {
  const { replica, exposure, folders } = options;
  const { calls } = replica;
  const authorizer = exposure.authorize && new Authorizer(exposure.authorize, replica);
  const parts: ServiceParts = { ...options, authorizer };
  const feeds = new ExposedFeeds(parts);
  const views = new ExposedViews(parts);
  const leases = new ExposedLeases(parts);
  return (router) =>
    router.service(DatabaseService, {
      command: (request, context) => runCommand(parts, request, context),
      query: (request, context) => runQuery(parts, request, context),
      changes: (request, context) =>
        calls.follow(context, (signal) => feeds.stream(request, context, signal)),
      view: (request, context) => calls.follow(context, (signal) => views.stream(request, context, signal)),
      syncView: (request, context) =>
        calls.read(context, request, () =>
          views.sync(request) ? { index: replica.stateMachine.appliedIndex } : {},
        ),
      renewLease: (request, context) => leases.renew(request, context),
      releaseLease: (request, context) => leases.release(request, context),
      describe: (request, context) =>
        calls.read(context, request, () => ({
          commands: [...exposure.commands.keys()],
          queries: [...exposure.queries.keys()],
          views: [...exposure.views.keys()],
          leases: [...exposure.leases],
          tables: [...exposure.tables],
          index: replica.stateMachine.appliedIndex,
          historyId: historyIdOf(folders()),
        })),
    });
}

/** A caller who only followed the advice in `problem` would run the command twice. */
function resultLost(problem: string): ServiceError {
  const warning = "The command was applied, so send it again only with the same idempotency key or id";
  return new ServiceError("answerLost", `${problem}. ${warning}`);
}

async function runCommand(
  parts: ServiceParts,
  request: DatabaseCommandRequest,
  context: HandlerContext,
): Promise<MessageInitShape<typeof DatabaseCommandResponseSchema>> {
  const { replica } = parts;
  const { name, asText } = request;
  const subject = `command ${name}`;
  const { result } = await startCommand(parts, request, context);
  try {
    const resultText = encodeValue(await result);
    const knownIndex = replica.node.commit;
    if (asText) return { resultText, knownIndex };
    const value = await toValueInTurn(resultText, resultLost);
    return { ...(value && { result: value }), knownIndex };
  } catch (error) {
    if (error instanceof CommandRejected && asText)
      return { rejectionText: rejectionText(error), knownIndex: replica.node.commit };
    if (error instanceof CommandFailed) throw handlerFailed(subject, problemOf(error));
    if (error instanceof SessionExpired) throw sessionExpired(error);
    throw error instanceof RaftNodeError ? withIssues(explainAbort(error, context), "write") : error;
  }
}

/** It returns once the command has its text, so that nothing retains the decoded input while the command waits. */
async function startCommand(
  { replica, exposure, maxInputBytes, authorizer }: ServiceParts,
  request: DatabaseCommandRequest,
  context: HandlerContext,
): Promise<{ readonly result: Promise<unknown> }> {
  const { name, argument, id, idempotencyKey: ownKey } = request;
  const command = exposure.commands.get(name);
  if (command === undefined) throw notExposed("command", name);
  const reserved = authorizer && reserveForInput(argument, context, "write");
  if (reserved !== undefined) await reserved;
  const decode = (): DecodedInput =>
    remoteInput(argument, {
      subject: `command ${name}`,
      message: command.message,
      maxLength: maxInputBytes,
      isForHook: authorizer !== undefined,
    });
  const input = decode();
  // `clusterTransport` adds a random header to every call. Storing those would displace the application's own keys.
  const headerKey = id === undefined ? context.requestHeader.get(IDEMPOTENCY_KEY_HEADER) : undefined;
  const idempotencyKey = ownKey ?? headerKey ?? undefined;
  const clientId = id && clientIdOf(id);
  const allowed =
    authorizer &&
    (await authorizer
      .allow({ kind: "command", name, input: input.value }, context, command, decode)
      .catch((error: unknown) => {
        throw mindingRetries(ConnectError.from(error), replica, clientId, idempotencyKey);
      }));
  if (allowed !== undefined) responseMemoryOf(context, "write").release();
  const given = allowed ? allowed.input : input.value;
  const unknown = unknownFieldError(exposure, `command ${name}`, command, given);
  if (unknown !== undefined) {
    // A schema that refuses the input by itself has the more exact issues.
    const refusal = await readArgument("command", name, command, given).then(
      () => unknown,
      (error: unknown) => (error instanceof RaftNodeError ? error : unknown),
    );
    throw withIssues(refusal, "write");
  }
  const untouched = allowed === undefined ? input : undefined;
  const isNumberedOnly = clientId !== undefined && idempotencyKey === undefined;
  const options: OptionsWithId & OptionsWithInput = {
    signal: context.signal,
    deadlineMs: allowed?.deadlineMs ?? deadlineOf(context),
    idempotencyKey,
    [CLIENT_ID]: clientId,
    [REQUEST_FINGERPRINT]: isNumberedOnly
      ? fingerprintOfRequest({ request, context, tokens: replica.tokens(), input, allowed })
      : undefined,
    // A protobuf message travels to the leader in a form of its own, and the hook may have changed what was decoded.
    [DECODED_INPUT]: command.message === undefined ? untouched : undefined,
  };
  return { result: call(replica.commands, name, given, options) };
}

/** A command that does not pass the hook may be a retry of one that did, so its error must not deny that one's effect. */
function mindingRetries(
  error: ConnectError,
  { stateMachine }: ExposedReplica,
  id: OptionsWithId[typeof CLIENT_ID],
  idempotencyKey: string | undefined,
): ConnectError {
  if (id === undefined) return idempotencyKey === undefined ? error : afterEarlierAttempt(error);
  // A client that numbers its commands knows its attempts, but not the copies that a browser or a proxy has resent.
  return stateMachine.ledger.knows({ id, idempotencyKey: "" }) ? afterEarlierAttempt(error) : error;
}

async function runQuery(
  { replica, handle, exposure, maxInputBytes, authorizer }: ServiceParts,
  request: DatabaseQueryRequest,
  context: HandlerContext,
): Promise<MessageInitShape<typeof DatabaseQueryResponseSchema>> {
  const { name, argument, asText } = request;
  if (!exposure.queries.has(name)) throw notExposed("query", name);
  const query = exposure.queries.get(name);
  const subject = `query ${name}`;
  const reserved = reserveForInput(argument, context, "read");
  if (reserved !== undefined) await reserved;
  const decode = (): DecodedInput =>
    remoteInput(argument, {
      subject,
      message: query?.message,
      maxLength: maxInputBytes,
      isForHook: authorizer !== undefined,
    });
  const input = decode();
  const allowed =
    authorizer &&
    (await authorizer.allow({ kind: "query", name, input: input.value }, context, query, decode));
  try {
    const given = allowed ? allowed.input : input.value;
    const parsed = await readArgument("query", name, query, given);
    const unknown = unknownFieldError(exposure, subject, query, given);
    if (unknown !== undefined) throw unknown;
    const options = queryOptions(request, context, allowed?.deadlineMs ?? deadlineOf(context));
    const resultText =
      (await handle.textQueries.get(Reflect.get(replica.queries, name))?.(parsed, options)) ??
      encodeValue(await call(replica.queries, name, parsed, options));
    const refuse = (problem: string): Error => new RaftNodeError("tooLarge", problem);
    if (resultText.length > MAX_RESULT_LENGTH)
      throw refuse(
        `the result of ${subject} is too large: it may have ${MAX_RESULT_LENGTH} characters when encoded, so read it in pages`,
      );
    if (asText) return { resultText };
    const value = await toValueInTurn(resultText, refuse);
    return { ...(value && { result: value }) };
  } catch (error) {
    if (error instanceof CommandRejected && queryRejections.has(error)) {
      if (request.rejectionAsText) return { rejectionText: rejectionText(error) };
      throw error;
    }
    if (error instanceof RaftNodeError) throw withIssues(explainAbort(error, context), "read");
    replica.logger.error({ query: name, error }, "a query of a remote caller threw");
    throw handlerFailed(subject);
  }
}

/** The name must be listed. */
function call(
  functions: object,
  name: string,
  input: unknown,
  options: OptionsWithId | StateReadOptions,
): Promise<unknown> {
  return Reflect.get(functions, name)(input, options);
}

/**
 * Every replica applies these numbers, so they must be those of a real session. If a client omitted `finishedBelow`, every replica
 * would keep all of its results, and write them again with each flush.
 */
function clientIdOf({
  clientId,
  sequence,
  finishedBelow,
  knownRevision,
}: WriteId): OptionsWithId[typeof CLIENT_ID] {
  if (clientId.length !== SESSION_ID_BYTES || finishedBelow === 0n || finishedBelow > sequence)
    throw invalid(
      `id needs a client_id of ${SESSION_ID_BYTES} bytes, a sequence from 1 on, and a finished_below from 1 to that sequence`,
    );
  // The hash keeps a caller out of the sessions of nodes, which hold the results of unlisted commands.
  const session = hash("sha256", clientId, "buffer").toString("latin1", 0, SESSION_ID_BYTES);
  return { session, sequence, finishedBelow, knownRevision };
}

function queryOptions(
  request: DatabaseQueryRequest,
  context: HandlerContext,
  deadlineMs: number | undefined,
): StateReadOptions & CallOptions {
  // The context's signal and its timer would cost more than a small query. But only the signal shows that the deadline has passed.
  const ending = (context.timeoutMs() ?? 1) > 0 ? lazyContextOf(context)?.ending : undefined;
  return {
    ending,
    signal: ending === undefined ? context.signal : undefined,
    deadlineMs,
    consistency: CONSISTENCIES.get(request.consistency),
    maxStalenessMs: request.maxStalenessMs || undefined,
  };
}

interface ReceivedCommand {
  /** Its argument is valid. */
  readonly request: DatabaseCommandRequest;
  readonly context: Pick<HandlerContext, "requestHeader">;
  readonly tokens: ReturnType<AuthorizingReplica["tokens"]>;
  readonly input: DecodedInput;
  /** Undefined without a hook. */
  readonly allowed: AllowedCall | undefined;
}

/**
 * Identifies a command that its client has numbered. Two callers with one fixed `client_id` may send the same input, so the caller counts
 * too. But `expose.authorize` may add the time to each attempt, and a client may renew its credentials between two. So a fingerprint has
 * two halves, of which a retry must match one: what was allowed for whom, and all that the hook has seen.
 */
function fingerprintOfRequest(command: ReceivedCommand): string | undefined {
  const { request, context, tokens, input, allowed } = command;
  const caller = tokens?.find(tokenIn(context.requestHeader) ?? "")?.name ?? "";
  const subject = `${request.name}\0${caller}`;
  // A hook may have changed the decoded input, and the protobuf schema of the next node's release may have another field.
  const isAsSent = allowed === undefined && input.text !== undefined;
  const ofSent = fingerprintOfInput(subject, isAsSent ? input.value : jsonOf(request));
  if (allowed === undefined || ofSent === undefined) return ofSent;
  // The log does not have the client's id, so its readers cannot guess a password in a header.
  const seen = Buffer.from(request.id?.clientId ?? []).toString("hex") + allowed.seenHeaders.text();
  const ofSeen = fingerprintOfBytes(ofSent, seen);
  return joinHalves(fingerprintOfInput(subject, allowed.input) ?? ofSeen, ofSeen);
}

function jsonOf({ argument }: DatabaseCommandRequest): unknown {
  if (argument.case === "input") return toJson(ValueSchema, argument.value);
  return argument.value === undefined ? undefined : parseJson(argument.value);
}
