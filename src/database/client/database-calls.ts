// Calls DatabaseService on a `clusterTransport`. The client numbers its commands, so the transport's retries take effect once.

import type { DescMessage, DescMethodUnary, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { type Client, Code, ConnectError, createClient } from "@connectrpc/connect";
import { DEFAULT_DEADLINE_MS } from "../../client/cluster/failover-transport.js";
import type { NodeAffinity } from "../../client/cluster/node-affinity.js";
import type { ClusterTransport } from "../../client/cluster/options.js";
import type { StartedCall } from "../../client/failover.js";
import { WriteIds } from "../../client/write-ids.js";
import { ReadConsistency } from "../../gen/raftnode/common_pb.js";
import {
  type DatabaseCommandRequest,
  DatabaseService,
  type DescribeDatabaseResponse,
} from "../../gen/raftnode/database_pb.js";
import { RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { CommandRejected, type RejectionParts } from "../../protocol/command-rejected.js";
import { errorDetail } from "../../protocol/connect-errors.js";
import { type CommandOptions, requireCommandOptions } from "../../protocol/keys/command-options.js";
import type { LogIndex } from "../../raft/core/types.js";
import type { StateCallOptions, StateReadOptions } from "../../raft/routing/local-client.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import { shown } from "../../util/shown.js";
import { systemClock } from "../../util/system-clock.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import { CallScope } from "./call-limits.js";
import { callerError, type FailedCall, mayRenumber, withKeyInDoubt } from "./remote-errors.js";

export type Argument = DatabaseCommandRequest["argument"];

interface TextResponse {
  readonly resultText: string;
  readonly rejectionText: string;
}

/**
 * Each command names a log index from before its first attempt. The nodes keep 1,000 sessions, and may refuse a command if they
 * have dropped one since that index, because it could be a retry. So the client refreshes an index that is older than this.
 */
const MAX_INDEX_AGE_MS = 5_000;
const POSITION = "the position of a new feed. If the feed fails too, its error has the cause";
const MAX_UINT32 = 0xffff_ffff;

export class DatabaseCalls {
  readonly service: Client<typeof DatabaseService>;
  readonly #closing = new AbortController();
  /** The tables of the node that has last described itself. */
  listedTables: readonly string[] = [];
  readonly #ids = new WriteIds();
  /** When the client last learned a log index. */
  #learnedMs = Number.NEGATIVE_INFINITY;
  /** The calls of `position` in flight. Commands and queries wait for them, so that a new feed misses nothing that follows it. */
  readonly #positions = new Set<Promise<unknown>>();

  constructor(
    private readonly transport: ClusterTransport,
    readonly deadlineMs: number = DEFAULT_DEADLINE_MS,
  ) {
    this.service = createClient(DatabaseService, transport);
  }

  get isClosed(): boolean {
    return this.closed.aborted;
  }

  get closed(): AbortSignal {
    return this.#closing.signal;
  }

  close(): void {
    this.#closing.abort(clientClosed());
    this.transport.close();
  }

  async command(name: string, argument: Argument, options: CommandOptions = {}): Promise<unknown> {
    requireCommandOptions(options);
    const { idempotencyKey } = options;
    if (
      idempotencyKey !== undefined &&
      (typeof idempotencyKey !== "string" || !idempotencyKey.isWellFormed())
    )
      throw invalid("idempotencyKey must be a string of 1 to 255 bytes");
    const limits = new CallScope(options, this.deadlineMs);
    const request = { name, argument, asText: true, ...(idempotencyKey !== undefined && { idempotencyKey }) };
    try {
      if (this.#positions.size > 0) await limits.waitFor(Promise.allSettled(this.#positions), POSITION);
      for (;;) {
        if (systemClock.nowMs() - this.#learnedMs > MAX_INDEX_AGE_MS)
          await this.#describe(limits, ReadConsistency.LINEARIZABLE);
        const response = await this.#numbered(request, limits);
        if (response !== undefined) return resultOf(name, response);
      }
    } catch (error) {
      throw idempotencyKey === undefined ? error : withKeyInDoubt(error);
    }
  }

  async query(name: string, argument: Argument, options: StateReadOptions = {}): Promise<unknown> {
    const request = { name, argument, asText: true, rejectionAsText: true, ...levelOf(options) };
    const limits = new CallScope(options, this.deadlineMs);
    if (this.#positions.size > 0) await limits.waitFor(Promise.allSettled(this.#positions), POSITION);
    return resultOf(name, await this.#read(DatabaseService.method.query, request, limits));
  }

  /** Makes a call that needs no number, and waits for no other. @param command names the call in errors, if it writes */
  async repeatable<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    options: StateCallOptions,
    command?: string,
  ): Promise<MessageShape<O>> {
    const limits = new CallScope(options, this.deadlineMs);
    const response = await this.transport
      .call(method, request, this.#next(limits))
      .catch((error: unknown) => {
        throw callerError(error, this.#stateOf(limits, command));
      });
    return response.message;
  }

  /** Returns the index that the stream of a view must reach, or undefined if the responding node cannot tell. */
  async syncView(
    streamId: Uint8Array,
    affinity: NodeAffinity,
    options: StateReadOptions,
  ): Promise<LogIndex | undefined> {
    const request = { streamId, ...levelOf(options) };
    const limits = new CallScope(options, this.deadlineMs);
    try {
      return (await this.#read(DatabaseService.method.syncView, request, limits, affinity)).index;
    } catch (error) {
      // A proxy may have passed the call to a node whose release does not expose the view.
      if (error instanceof ConnectError && error.code === Code.Unimplemented) return undefined;
      throw error;
    }
  }

  /** Returns the names that a node exposes, and its applied index. It needs no leader. */
  describe(signal?: AbortSignal): Promise<DescribeDatabaseResponse> {
    return this.#describe(new CallScope({ signal }, this.deadlineMs), ReadConsistency.SERIALIZABLE);
  }

  /** Whether a node is behind the endpoints, and not only a proxy. It uses an RPC that does not depend on `expose`. */
  async reachesNode(signal: AbortSignal | undefined): Promise<boolean> {
    try {
      await createClient(RaftMetricsService, this.transport).leader({}, signal && { signal });
      return true;
    } catch {
      return false;
    }
  }

  /** Returns where a new feed starts: after every acknowledged command, and before those that this client sends from now on. */
  async position(
    signal: AbortSignal | undefined,
  ): Promise<Pick<DescribeDatabaseResponse, "index" | "historyId">> {
    const asked = this.#describe(new CallScope({ signal }, this.deadlineMs), ReadConsistency.LINEARIZABLE);
    this.#positions.add(asked);
    try {
      return await asked;
    } finally {
      this.#positions.delete(asked);
    }
  }

  /** Sends a command under a new sequence number. Returns undefined if the session has expired and the command had no effect. */
  async #numbered(
    request: Pick<DatabaseCommandRequest, "name" | "argument" | "asText" | "idempotencyKey">,
    limits: CallScope,
  ): Promise<TextResponse | undefined> {
    const call = this.#next(limits);
    const id = this.#ids.begin();
    try {
      const { message: response } = await this.transport.call(
        DatabaseService.method.command,
        { ...request, id },
        call,
      );
      this.#ids.learnWriteRevision(id, response.knownIndex);
      this.#learnedMs = systemClock.nowMs();
      return response;
    } catch (error) {
      if (errorDetail(error)?.reason === "sessionExpired") this.#learnedMs = Number.NEGATIVE_INFINITY;
      if (mayRenumber(error)) return undefined;
      throw callerError(error, this.#stateOf(limits, request.name));
    } finally {
      this.#ids.end(id);
    }
  }

  async #describe(limits: CallScope, consistency: ReadConsistency): Promise<DescribeDatabaseResponse> {
    const response = await this.#read(DatabaseService.method.describe, { consistency }, limits);
    this.listedTables = response.tables;
    this.#ids.learnRevision(response.index);
    this.#learnedMs = systemClock.nowMs();
    return response;
  }

  async #read<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    limits: CallScope,
    affinity?: NodeAffinity,
  ): Promise<MessageShape<O>> {
    const call = affinity === undefined ? this.#next(limits) : { ...this.#next(limits), affinity };
    try {
      return (await this.transport.call(method, request, call)).message;
    } catch (error) {
      throw callerError(error, this.#stateOf(limits));
    }
  }

  #next(limits: CallScope): StartedCall {
    if (!this.isClosed) return limits.next();
    throw clientClosed();
  }

  #stateOf({ signal }: CallScope, command?: string): FailedCall {
    return { command, signal, isClosed: this.isClosed };
  }
}

function clientClosed(): RaftNodeError {
  return new RaftNodeError("nodeStopped", "the client was closed", { outcome: "notApplied" });
}

/** @throws CommandRejected */
function resultOf(name: string, { resultText, rejectionText }: TextResponse): unknown {
  if (rejectionText === "") return decodeValue(resultText);
  throw new CommandRejected(name, ...(decodeValue(rejectionText) as RejectionParts));
}

function levelOf({ consistency = "linearizable", maxStalenessMs }: StateReadOptions): {
  readonly consistency: ReadConsistency;
  readonly maxStalenessMs?: number;
} {
  if (consistency === "linearizable") return { consistency: ReadConsistency.LINEARIZABLE };
  if (consistency === "leaderLease") return { consistency: ReadConsistency.LEADER_LEASE };
  if (consistency !== "serializable")
    throw invalid(
      `consistency must be one of linearizable, leaderLease, serializable, got ${shown(consistency)}`,
    );
  if (maxStalenessMs === undefined) return { consistency: ReadConsistency.SERIALIZABLE };
  // On the wire, 0 means any age.
  if (!(maxStalenessMs >= 1)) return { consistency: ReadConsistency.LINEARIZABLE };
  return {
    consistency: ReadConsistency.SERIALIZABLE,
    maxStalenessMs: Math.min(Math.floor(maxStalenessMs), MAX_UINT32),
  };
}
