// Writes and reads by the embedding application, on any node. They use the same forwarding and election handling as the services,
// without a client in between.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import { withShallowJson } from "../../core/json-view.js";
import type { LogIndex } from "../../core/types.js";
import {
  PlacementCenterService,
  RaftClientService,
  ReadConsistency,
  type WriteRequest,
  WriteRequestSchema,
  type WriteResponse,
  WriteResponseSchema,
} from "../../gen/service_pb.js";
import type { StateCallOptions, StateReadOptions } from "../../machine/replica/replica-port.js";
import { invalid, RaftNodeError } from "../../node/errors.js";
import type { CallEnding, StateMachine } from "../../node/ports.js";
import type { RaftNode } from "../../node/raft-node.js";
import { CallContext } from "../../rpc/calls/call-context.js";
import type { Connection } from "../../rpc/calls/connection.js";
import { fromConnectError, toConnectError } from "../../services/connect-errors.js";
import type { ForwardOptions, LeaderOperation } from "../../services/leader/forwarding.js";
import type { LeaderCalls } from "../../services/leader/leader-calls.js";
import { callUnary } from "../../services/unary.js";
import { CLUSTER_HEADER, clusterHeader, FROM_HEADER } from "../../transport/headers.js";
import { onAbortOf } from "../../util/shared-signal.js";

export type { StateCallOptions, StateReadOptions };

/** Options of a group's `write`. */
export interface GroupWriteOptions extends StateCallOptions {
  /** Forwards the command to the leader even with `forwarding: "refuse"`. Default false. */
  readonly alwaysForward?: boolean | undefined;
  /** See `ProposeOptions.essential`. Default false. */
  readonly essential?: boolean | undefined;
}

/** The result of a committed and applied command. */
export interface WriteResult {
  /** The value that the state machine returned. */
  readonly result: Buffer;
  /** The command's log index. */
  readonly index: LogIndex;
}

type Applied = Pick<WriteResponse, "result" | "index">;

const LEVELS = {
  linearizable: ReadConsistency.LINEARIZABLE,
  leaderLease: ReadConsistency.LEADER_LEASE,
  serializable: ReadConsistency.SERIALIZABLE,
} as const;

/** Error codes from peers that do not implement the call or do not accept it from this node. */
const REFUSALS: ReadonlySet<Code> = new Set([
  Code.Unimplemented,
  Code.InvalidArgument,
  Code.PermissionDenied,
  Code.Unauthenticated,
]);

/** A placeholder for local calls, which have no connection. They end with the caller's signal or with the node. */
const NO_CONNECTION: Connection = {
  remoteAddress: "",
  isEncrypted: false,
  isCertified: false,
  certificateNames: [],
};
const NEVER = new AbortController().signal;
const UNENDING: CallEnding = { hasEnded: false, onEnd: () => () => {} };

function endingOf(signal: AbortSignal): CallEnding {
  return {
    get hasEnded() {
      return signal.aborted;
    },
    onEnd: (listener) => onAbortOf(signal, listener),
  };
}

export interface StateCallsOptions<M extends StateMachine> {
  readonly node: RaftNode;
  readonly calls: LeaderCalls;
  readonly stateMachine: M;
}

export class StateCalls<M extends StateMachine> {
  constructor(private readonly options: StateCallsOptions<M>) {}

  /** @throws RaftNodeError */
  async write(command: Uint8Array | string, options: GroupWriteOptions = {}): Promise<WriteResult> {
    const bytes = Buffer.from(command);
    const { result, index } = await this.#call("write", options, (context) =>
      this.#onLeader(bytes, context, options),
    );
    return withShallowJson({ result: Buffer.from(result.buffer, result.byteOffset, result.length), index });
  }

  /** @throws RaftNodeError, or any error that `reader` throws */
  async read<T>(reader: (stateMachine: M) => T | Promise<T>, options: StateReadOptions = {}): Promise<T> {
    const { consistency = "linearizable", maxStalenessMs } = options;
    if (LEVELS[consistency] === undefined) {
      const known = Object.keys(LEVELS).join(", ");
      throw invalid(`consistency must be one of ${known}, got ${consistency}`);
    }
    const { calls, stateMachine } = this.options;
    const level = {
      // The services treat a staleness of 0 as unlimited, so use a linearizable read instead.
      consistency:
        maxStalenessMs === undefined || maxStalenessMs > 0 ? LEVELS[consistency] : LEVELS.linearizable,
      maxStalenessMs,
    };
    // `reader` runs inside the call so that `close` waits for it. Its errors reach the caller unchanged.
    const [seen] = await this.#call("read", options, (context) =>
      calls.read(context, level, () => Promise.allSettled([(async () => reader(stateMachine))()])),
    );
    if (seen.status === "rejected") throw seen.reason;
    return seen.value;
  }

  /** Runs a command on the leader. A forwarded command is never forwarded again. */
  async take(request: WriteRequest, context: HandlerContext): Promise<WriteResponse> {
    return create(WriteResponseSchema, await this.#onLeader(request.command, context, request));
  }

  #onLeader(
    command: Uint8Array,
    context: HandlerContext,
    { alwaysForward = false, essential = false }: GroupWriteOptions,
  ): Promise<Applied> {
    const { node, calls } = this.options;
    const operation: LeaderOperation<Applied> = {
      withoutSignal: true,
      alwaysForward,
      here: (call) => node.propose(command, essential ? { essential, ...call } : call),
      there: async (transport, call) => {
        try {
          const request = create(WriteRequestSchema, { command, essential });
          const options = forPeers(call, node);
          return await callUnary(transport, PlacementCenterService.method.sendRaftCommand, request, options);
        } catch (error) {
          throw refusal(error, node) ?? error;
        }
      },
    };
    return calls.write(context, operation);
  }

  async #call<T>(
    kind: "read" | "write",
    { deadlineMs, signal }: StateCallOptions,
    run: (context: HandlerContext) => Promise<T>,
  ): Promise<T> {
    if (deadlineMs !== undefined && !(deadlineMs > 0)) {
      throw invalid(`deadlineMs must be greater than 0, got ${deadlineMs}`);
    }
    requireWanted(signal);
    const context = new CallContext({
      method: RaftClientService.method[kind],
      protocolName: "connect",
      caller: signal === undefined ? UNENDING : endingOf(signal),
      headers: {},
      deadlineMs,
      shutdownSignal: NEVER,
      connection: NO_CONNECTION,
    });
    try {
      return await run(context);
    } catch (error) {
      const own = fromConnectError(error);
      // The caller may have cancelled while the call waited for a leader.
      if (own instanceof RaftNodeError && own.code === "noLeader") requireWanted(signal);
      throw own;
    } finally {
      context.finish();
    }
  }
}

/** @throws RaftNodeError `aborted` if the caller cancelled before anything was done */
function requireWanted(signal: AbortSignal | undefined): void {
  if (signal?.aborted !== true) return;
  const detail = { cause: signal.reason, mayBeApplied: false };
  throw new RaftNodeError("aborted", "the call was cancelled; nothing was done", detail);
}

function forPeers(call: ForwardOptions, { id, clusterId }: RaftNode): ForwardOptions {
  const headers = {
    ...call.headers,
    [CLUSTER_HEADER]: clusterHeader(clusterId),
    [FROM_HEADER]: id.toString(),
  };
  return { ...call, headers };
}

/**
 * Converts the leader's rejection of a forwarded command to `noLeader`. The command was certainly not applied, and the error goes
 * away once that node is upgraded or reconfigured.
 */
function refusal(error: unknown, node: RaftNode): ConnectError | undefined {
  if (!(error instanceof ConnectError) || error.details.length > 0 || !REFUSALS.has(error.code))
    return undefined;
  const why =
    error.code === Code.Unimplemented
      ? "it runs an older version, which does not accept forwarded commands"
      : error.rawMessage;
  const refused = new RaftNodeError("noLeader", `the leader refused the command: ${why}`, { cause: error });
  return toConnectError(refused, "write", node);
}
