// Carries calls from clients and nodes to the services of simulated nodes. Calls have latency, are refused if no process listens,
// and are reset when the process ends.

import {
  create,
  type DescMessage,
  type DescMethod,
  fromBinary,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import type { ClientDialer } from "../../../../src/client/options.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import type { PeerDialer } from "../../../../src/rpc/dialing/peer-dialer.js";
import type { Random } from "../../../../src/testing/time/random.js";
import type { Process } from "../../../../src/testing/time/scheduler.js";
import { onAbortOf } from "../../../../src/util/shared-signal.js";
import { type CallWorld, mayFollowFault, stackOf } from "../calls.js";
import type { Host, Up } from "../host.js";
import type { Network } from "../network/network.js";
import { NodeServices, type ReceivedCall } from "./node-services.js";

export interface ConnectionsWorld extends CallWorld {
  readonly network: Network;
  readonly hosts: () => readonly Host[];
}

/** The calling node, which may be partitioned from others, or undefined for a client. */
type Caller = { readonly id: bigint; readonly process: Process } | undefined;

interface Listener {
  readonly host: Host;
  readonly up: Up;
}

interface CallLimits {
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number | undefined;
}

const CALL_OVER = new ConnectError("the call has ended", Code.Canceled);

export class Connections {
  readonly #services = new WeakMap<Up, NodeServices>();
  readonly #refusals = new WeakSet<object>();

  constructor(
    private readonly world: ConnectionsWorld,
    private readonly random: Random,
  ) {}

  ofClient(): ClientDialer {
    return { ...this.#dialer(undefined), close: async () => {} };
  }

  #dialer(caller: Caller): PeerDialer {
    return {
      dial: (address) => this.#transport(address, caller),
      neverSent: (error) => error instanceof Error && this.#refusals.has(error),
    };
  }

  #transport(address: string, caller: Caller): Transport {
    return {
      unary: async (method, signal, timeoutMs, headers, input) => {
        const call = { method, headers, timeoutMs, request: encoded(method.input, input) };
        const response = await this.#send(
          () => this.#listenerAt(address),
          caller,
          { signal, timeoutMs },
          ({ up }, ended) => this.#servicesOf(up).respond({ ...call, signal: ended }),
        );
        return { ...partsOf(method), stream: false, method, message: fromBinary(method.output, response) };
      },
      stream: async (method, signal, _timeoutMs, headers, input) => {
        const call = {
          method,
          headers,
          timeoutMs: undefined,
          request: encoded(method.input, await firstOf(input)),
        };
        const responses = this.#stream(address, caller, call, signal);
        return { ...partsOf(method), stream: true, method, message: decoded(method.output, responses) };
      },
    };
  }

  /** Fetches each response on demand. */
  async *#stream(
    address: string,
    caller: Caller,
    call: Omit<ReceivedCall, "signal">,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<Uint8Array> {
    const left = new AbortController();
    let listener: Listener | undefined;
    let responses: AsyncGenerator<Uint8Array> | undefined;
    const leave = () => this.world.scheduler.soon(listener?.up.process, () => left.abort(CALL_OVER));
    const unlink = signal && onAbortOf(signal, leave);
    try {
      for (;;) {
        const step = await this.#send(
          () => listener ?? this.#listenerAt(address),
          caller,
          { signal, timeoutMs: undefined },
          (found) => {
            listener = found;
            responses ??= this.#servicesOf(found.up).stream({ ...call, signal: left.signal });
            return responses.next();
          },
        );
        if (step.done === true) return;
        yield step.value;
      }
    } finally {
      unlink?.();
      leave();
    }
  }

  /** Runs `serve` in the process that is listening when the call arrives, and returns its result. */
  #send<T>(
    find: () => Listener | undefined,
    caller: Caller,
    { signal, timeoutMs = 0 }: CallLimits,
    serve: (listener: Listener, ended: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const { scheduler, network } = this.world;
    const ended = new AbortController();
    return new Promise((resolve, reject) => {
      const undo: (() => void)[] = [];
      let listener: Listener | undefined;
      let isOpen = true;
      const end = (settle: () => void): void => {
        if (!isOpen) return;
        isOpen = false;
        for (const cancel of undo) cancel();
        settle();
      };
      const cancelCall = (error: ConnectError): void =>
        end(() => {
          scheduler.soon(listener?.up.process, () => ended.abort(error));
          reject(error);
        });
      const later = (owner: Process | undefined, run: () => void) =>
        scheduler.after(this.random.between(0.1, 2), owner, run);
      const sendBack = (settle: () => void): void => {
        later(caller?.process, () => {
          if (!isCut(network, listener, caller)) end(settle);
        });
      };
      if (signal?.aborted === true) {
        cancelCall(ConnectError.from(signal.reason, Code.Canceled));
        return;
      }
      if (timeoutMs > 0) {
        const timedOut = new ConnectError("the operation timed out", Code.DeadlineExceeded);
        const timer = scheduler.after(timeoutMs, caller?.process, () => cancelCall(timedOut));
        undo.push(() => {
          timer.cancelled = true;
        });
      }
      const unlink =
        signal && onAbortOf(signal, () => cancelCall(ConnectError.from(signal.reason, Code.Canceled)));
      if (unlink !== undefined) undo.push(unlink);
      later(undefined, () => {
        if (!isOpen) return;
        const found = find();
        listener = found;
        if (isCut(network, found, caller)) return;
        if (found?.up.process.alive !== true) {
          const refusal = new ConnectError("connection refused", Code.Unavailable);
          this.#refusals.add(refusal);
          sendBack(() => reject(refusal));
          return;
        }
        const reset = () => sendBack(() => reject(new ConnectError("connection reset", Code.Unavailable)));
        undo.push(found.up.process.whenEnded(reset));
        scheduler.soon(found.up.process, () => {
          serve(found, ended.signal)
            .then(
              (response) => sendBack(() => resolve(response)),
              (error: unknown) => sendBack(() => reject(this.#checkedError(found.host, error))),
            )
            .finally(() => ended.abort(CALL_OVER));
        });
      });
    });
  }

  #listenerAt(address: string): Listener | undefined {
    const id = nodeIdAt(address);
    const host = this.world.hosts().find((each) => each.id === id);
    return host?.up && { host, up: host.up };
  }

  #servicesOf(up: Up): NodeServices {
    const known = this.#services.get(up);
    if (known !== undefined) return known;
    const services = new NodeServices(up, this.#dialer({ id: up.run.id, process: up.process }), this.random);
    this.#services.set(up, services);
    return services;
  }

  #checkedError({ id, disk }: Host, error: unknown): ConnectError {
    const reason = errorDetail(error)?.reason;
    const isExpected = error instanceof ConnectError && mayFollowFault(reason);
    if (!isExpected && !disk.hasCaused(error)) {
      this.world.violated("calls fail only with documented errors", `node ${id}: ${stackOf(error)}`);
    }
    return ConnectError.from(error);
  }
}

/** Returns the id of the node at an original or moved address, or 0 if the address belongs to no node. */
export function nodeIdAt(address: string): bigint {
  return BigInt(/^(?:node|moved)-(\d+)/.exec(address)?.[1] ?? 0);
}

function isCut(network: Network, listener: Listener | undefined, caller: Caller): boolean {
  if (caller === undefined || listener === undefined) return false;
  const { id } = listener.host;
  return network.isCut(caller.id, id) || network.isCut(id, caller.id);
}

function encoded(schema: DescMessage, input: Parameters<typeof create>[1]): Uint8Array {
  return toBinary(schema, create(schema, input));
}

async function firstOf<T>(inputs: AsyncIterable<T>): Promise<T> {
  for await (const input of inputs) return input;
  throw new Error("a stream without a request");
}

function partsOf(method: DescMethod) {
  return { service: method.parent, header: new Headers(), trailer: new Headers() };
}

async function* decoded<O extends DescMessage>(
  schema: O,
  responses: AsyncIterable<Uint8Array>,
): AsyncGenerator<MessageShape<O>> {
  for await (const response of responses) yield fromBinary(schema, response);
}
