// Serves the views that the option `expose` lists. A stream may last for months, so its caller is authorized again and again.

import { randomBytes } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import type {
  DatabaseViewRequest,
  DatabaseViewResponseSchema,
  DatabaseViewRowSchema,
  SyncDatabaseViewRequest,
} from "../../../gen/raftnode/database_pb.js";
import type { FolderRecords } from "../../../protocol/folder-records.js";
import type { NodeId } from "../../../raft/core/types.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { markAsRead } from "../../../rpc/memory/reservation.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import { rowsToText, type StreamUpdate, type TextRow } from "../../protocol/views/view-stream.js";
import type { ReplicaHandle } from "../../replica/replica-handle.js";
import type { ViewStreams } from "../../replica/view-streams.js";
import type { DecodedInput } from "../../sending/decoded-input.js";
import type { Selection } from "../../views/selection.js";
import type { ViewReader } from "../../views/view-reader.js";
import type { Authorizer } from "./authorizer.js";
import type { Exposure } from "./exposure.js";
import { historyIdOf, isSameHistory } from "./history-id.js";
import { recheck } from "./recheck.js";
import { readArgument, remoteInput, reserveForInput } from "./remote-input.js";
import { handlerFailed, notExposed, toValue, withIssues } from "./remote-output.js";
import { unknownFieldError } from "./unknown-fields.js";

/** The part of a group that serves views. */
export interface ViewingReplica {
  readonly logger: Logger;
  readonly node: { readonly leaderId: NodeId | undefined };
}

type ViewResponse = MessageInitShape<typeof DatabaseViewResponseSchema>;

interface ViewParts {
  readonly replica: ViewingReplica;
  readonly handle: Pick<ReplicaHandle, "views">;
  readonly exposure: Exposure;
  readonly authorizer: Authorizer | undefined;
  readonly maxInputBytes: number;
  readonly clock: Clock;
  readonly folders: () => FolderRecords;
}

/** A client picks its node without a probe, so one that is cut off must soon let it try the next. */
const LEADERLESS_DEADLINE_MS = 1_000;
/** More rows than this follow in the second response, so that a client can tell a slow link from a frozen node. */
const MAX_FIRST_BYTES = 32 * 1024;
/** The id of a stream has this many random bytes, followed by the id of its history. */
const RANDOM_ID_BYTES = 12;

export class ExposedViews {
  /** The open streams, by the random part of their ids. */
  readonly #readers = new Map<string, ViewReader>();

  constructor(private readonly parts: ViewParts) {}

  async *stream(
    request: DatabaseViewRequest,
    context: HandlerContext,
    signal: AbortSignal,
  ): AsyncGenerator<ViewResponse> {
    const { replica, handle, exposure, authorizer, clock, folders } = this.parts;
    const streams = handle.views;
    if (streams === undefined || !exposure.views.has(request.name)) throw notExposed("view", request.name);
    markAsRead(context);
    await reserveForInput(request.argument, context, "read");
    const selection = await this.#select(streams, request, context);
    const reader = await streams.open(selection, {
      signal,
      deadlineMs: replica.node.leaderId === undefined ? LEADERLESS_DEADLINE_MS : undefined,
    });
    const streamId = Buffer.concat([randomBytes(RANDOM_ID_BYTES), historyIdOf(folders())]);
    this.#readers.set(keyOf(streamId), reader);
    const isAllowed = async (): Promise<boolean> =>
      isDeepStrictEqual(await this.#select(streams, request, context), selection);
    const cancelTimer = authorizer && recheck(clock, "view", isAllowed, (error) => reader.end(error));
    try {
      for (let update = await reader.next(); update !== undefined; update = await reader.next()) {
        const { reset, tables, rows } = update;
        const start = reset && { reset, tables: [...tables], streamId };
        const isSplit = start && rows.reduce((sum, { bytes }) => sum + bytes, 0) > MAX_FIRST_BYTES;
        if (isSplit) yield start;
        yield Object.assign(responseOf(update, request.asText), !isSplit && start);
      }
    } finally {
      cancelTimer?.();
      this.#readers.delete(keyOf(streamId));
      reader.end();
    }
  }

  /** Asks the stream for an update, if it is on this node. Returns whether this node's log indexes are those of the stream. */
  sync({ streamId }: SyncDatabaseViewRequest): boolean {
    const reader = this.#readers.get(keyOf(streamId));
    reader?.requestProgress();
    return reader !== undefined || isSameHistory(streamId.subarray(RANDOM_ID_BYTES), this.parts.folders());
  }

  /** It decodes the input each time, because the hook may change it in place. */
  async #select(
    streams: ViewStreams,
    { name, argument }: DatabaseViewRequest,
    context: HandlerContext,
  ): Promise<Selection> {
    const { replica, exposure, authorizer, maxInputBytes: maxLength } = this.parts;
    const schema = exposure.views.get(name);
    const subject = `view ${name}`;
    const decode = (): DecodedInput =>
      remoteInput(argument, {
        subject,
        message: schema?.message,
        maxLength,
        isForHook: authorizer !== undefined,
      });
    const input = decode().value;
    const allowed = await authorizer?.allow({ kind: "view", name, input }, context, schema, decode);
    try {
      const given = allowed ? allowed.input : input;
      const parsed = await readArgument("view", name, schema, given);
      const unknown = unknownFieldError(exposure, subject, schema, given);
      if (unknown !== undefined) throw unknown;
      return streams.select(name, parsed);
    } catch (error) {
      if (error instanceof RaftNodeError) throw withIssues(error, "read");
      replica.logger.error({ view: name, error }, "a view of a remote caller threw");
      throw handlerFailed(subject);
    }
  }
}

function keyOf(streamId: Uint8Array): string {
  return String.fromCharCode(...streamId.subarray(0, RANDOM_ID_BYTES));
}

function responseOf({ index, isComplete, rows }: StreamUpdate<TextRow>, asText: boolean): ViewResponse {
  return { index, isComplete, ...(asText ? { rowsText: rowsToText(rows) } : { rows: rows.map(rowMessage) }) };
}

function rowMessage({ table, keyText, valueText }: TextRow): MessageInitShape<typeof DatabaseViewRowSchema> {
  const refuse = (problem: string): Error => new RaftNodeError("tooLarge", problem);
  return {
    table,
    key: toValue(keyText, refuse),
    value: toValue(valueText ?? "", refuse),
    deleted: valueText === undefined,
  };
}
