// An in-memory network between a client and a node. Tests can inject a fault into each call and count the calls that are still
// open.

import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import type { ClientDialer } from "../../../src/store/client/client.js";

/**
 * With `refused`, the call never reaches the node. With `lost`, the node handles the call but the response does not arrive, and a
 * stream breaks after its first message.
 */
export type Fault = "refused" | "lost";

export class FaultyNetwork implements ClientDialer {
  /** Called with the method name of every call. May have side effects. */
  befall: (method: string) => Fault | undefined = () => undefined;
  /** Calls and streams that have neither ended nor been cancelled. */
  open = 0;
  readonly #refusals = new WeakSet<object>();
  readonly #transport: Transport;

  constructor(node: Transport) {
    this.#transport = {
      unary: async (method, signal, ...call) => {
        const fault = this.#next(method.name);
        const { own, leave } = this.#enter(signal);
        try {
          const response = await node.unary(method, own, ...call);
          if (fault === "lost") throw reset();
          return response;
        } finally {
          leave();
        }
      },
      stream: async (method, signal, ...call) => {
        const fault = this.#next(method.name);
        const { own, leave } = this.#enter(signal);
        try {
          const response = await node.stream(method, own, ...call);
          return { ...response, message: untilFault(response.message, fault, leave) };
        } catch (error) {
          leave();
          throw error;
        }
      },
    };
  }

  dial(): Transport {
    return this.#transport;
  }

  neverSent(error: unknown): boolean {
    return error instanceof Error && this.#refusals.has(error);
  }

  async close(): Promise<void> {}

  #next(method: string): Fault | undefined {
    const fault = this.befall(method);
    if (fault !== "refused") return fault;
    const refusal = new ConnectError("connection refused", Code.Unavailable);
    this.#refusals.add(refusal);
    throw refusal;
  }

  /** Gives the call its own signal, so that any listener left on the given signal is the client's. */
  #enter(signal: AbortSignal | undefined) {
    const controller = new AbortController();
    this.open += 1;
    const leave = () => {
      if (controller.signal.aborted) return;
      this.open -= 1;
      signal?.removeEventListener("abort", leave);
      controller.abort();
    };
    signal?.addEventListener("abort", leave);
    if (signal?.aborted === true) leave();
    return { own: controller.signal, leave };
  }
}

async function* untilFault<T>(messages: AsyncIterable<T>, fault: Fault | undefined, leave: () => void) {
  try {
    for await (const message of messages) {
      yield message;
      if (fault === "lost") throw reset();
    }
  } finally {
    leave();
  }
}

function reset(): ConnectError {
  return new ConnectError("connection reset", Code.Unavailable);
}
