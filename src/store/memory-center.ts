// The in-memory placement center for tests.

import { createRouterTransport, type Interceptor, type Transport } from "@connectrpc/connect";
import type { ClientDialer, PlacementClientOptions } from "../client/options.js";
import { RaftNodeError } from "../raft/runtime/errors.js";
import { TransportError } from "../rpc/transport-errors.js";
import { encodeInput } from "../rpc/wire/encode-input.js";
import { LeaderCalls } from "../server/services/leader/leader-calls.js";
import { abortedWith } from "../util/aborted-with.js";
import { systemClock } from "../util/system-clock.js";
import { finish } from "../util/work.js";
import { PlacementClient } from "./client/client.js";
import { encodeAllowFormat } from "./kv/commands/kv-command.js";
import { NEWEST_COMMAND_FORMAT } from "./kv/kv-formats.js";
import { commandLimitBytes, DEFAULT_MAX_VALUE_BYTES } from "./kv/kv-limits.js";
import { KvState } from "./kv/kv-state.js";
import { kvRoutes } from "./kv/service/kv-service.js";

const NODE = { id: 1n, leaderId: 1n, leaderAddress: "in-memory:1", isLeader: true, term: 1n } as const;
const MAX_COMMAND_BYTES = commandLimitBytes(DEFAULT_MAX_VALUE_BYTES);

/** Rejects requests that cannot be encoded, as a real connection does. */
const refuseUnsendable: Interceptor = (next) => async (request) => {
  if (!request.stream) encodeInput(request.method.input, request.message);
  return next(request);
};

/**
 * An in-memory placement center for testing programs that use one. It runs the real services, state and client, but has no nodes,
 * log or disk, and behaves like a cluster that never fails.
 */
export class MemoryPlacementCenter implements AsyncDisposable {
  readonly #state = new KvState();
  readonly #clients = new Set<PlacementClient>();
  readonly #transport: Transport;
  #appliedIndex = 0n;
  #stop: () => void = () => {};

  constructor() {
    this.#state.commandFormat = NEWEST_COMMAND_FORMAT;
    this.#transport = createRouterTransport(this.#routes(), {
      transport: { interceptors: [refuseUnsendable] },
    });
  }

  /** Creates a client. All clients share the same store. */
  client(options: Omit<PlacementClientOptions, "endpoints" | "dialer"> = {}): PlacementClient {
    const client = new PlacementClient({
      ...options,
      endpoints: NODE.leaderAddress,
      dialer: dialerOf(this.#transport),
    });
    this.#clients.add(client);
    return client;
  }

  /** Ends all watches, and closes all clients. */
  async close(): Promise<void> {
    await Promise.all([...this.#clients].map((client) => client.close()));
    this.#state.history.end();
    this.#stop();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #routes() {
    const state = this.#state;
    const stopped = new Promise<void>((resolve) => {
      this.#stop = resolve;
    });
    const node = {
      ...NODE,
      stopped,
      on: () => () => {},
      readIndex: async () => this.#appliedIndex,
      propose: async (data: Uint8Array) => this.#apply(data),
    };
    const machine = {
      get: (key: string) => state.get(key),
      exists: (key: string) => state.get(key) !== undefined,
      read: state.read.bind(state),
      get revision() {
        return state.revision;
      },
      restoredRevisions: [],
      history: state.history,
      leases: state.leases,
      sessions: state.sessions,
      commandFormats: {
        newest: NEWEST_COMMAND_FORMAT,
        allowed: NEWEST_COMMAND_FORMAT,
        allow: encodeAllowFormat,
      },
    };
    // This node is always the leader, so nothing is ever forwarded.
    const dialer = {
      dial: () => {
        throw new Error("there are no other nodes");
      },
      neverSent: () => true,
    };
    return kvRoutes({ node, machine, calls: new LeaderCalls({ node, dialer, clock: systemClock }) });
  }

  #apply(data: Uint8Array) {
    if (data.length > MAX_COMMAND_BYTES) {
      const problem = `a command may have at most ${MAX_COMMAND_BYTES} bytes, this one has ${data.length}`;
      throw new RaftNodeError("tooLarge", problem);
    }
    this.#appliedIndex += 1n;
    const index = this.#appliedIndex;
    const [result = new Uint8Array()] = finish(this.#state.apply([{ index, term: NODE.term, data }]));
    while (this.#state.history.clean());
    this.#state.history.wake();
    return { index, result };
  }
}

/** Creates a dialer that, like a real connection, cancels calls in flight when its client is closed. */
function dialerOf({ unary, stream }: Transport): ClientDialer {
  const closing = new AbortController();
  const transport: Transport = {
    unary: async (method, signal, ...call) => {
      const ending = abortedWith(signal, closing.signal);
      try {
        return await unary(method, ending.signal, ...call);
      } finally {
        ending.abort();
      }
    },
    // The client always aborts a stream's signal eventually, which removes the listeners.
    stream: (method, signal, ...call) => stream(method, abortedWith(signal, closing.signal).signal, ...call),
  };
  return {
    dial: () => {
      if (closing.signal.aborted) throw new TransportError("refused", "the client was closed");
      return transport;
    },
    neverSent: (error) => error instanceof TransportError,
    close: async () => closing.abort(),
  };
}
