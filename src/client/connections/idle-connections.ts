// Closes connections after a period without calls, and reopens them on the next call. Each connection has an open stream that all
// calls share, so a server that closes idle connections to free capacity would consider it busy.

import type { Transport } from "@connectrpc/connect";
import { onAbortOf } from "../../util/shared-signal.js";
import type { ClientDialer } from "../options.js";
import type { ConnectDialer } from "./peer-dialer.js";

/** The interval between idle checks. The connections close if no call was made between two checks. */
const IDLE_MS = 300_000;

export class IdleConnections implements ClientDialer {
  readonly #open: () => ConnectDialer;
  #dialer: ConnectDialer;
  #ending: Promise<void> | undefined;
  /** The number of completed calls at the last check. */
  #calls = 0;
  /** The number of open streams. */
  #streams = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(open: () => ConnectDialer) {
    this.#open = open;
    this.#dialer = open();
  }

  /** Returns a transport for a call that starts immediately. */
  dial(address: string): Transport {
    const transport = this.#dialer.dial(address);
    this.#timer ??= this.#startTimer();
    return {
      ...transport,
      stream: (method, signal, ...call) => {
        // Every stream of this client has a signal, which aborts however the stream ends.
        if (signal?.aborted === false) {
          this.#streams += 1;
          onAbortOf(signal, () => {
            this.#streams -= 1;
          });
        }
        return transport.stream(method, signal, ...call);
      },
    };
  }

  neverSent(error: unknown): boolean {
    return this.#dialer.neverSent(error);
  }

  async close(): Promise<void> {
    clearTimeout(this.#timer);
    await Promise.all([this.#ending, this.#dialer.close()]);
  }

  /** The timer does not keep the process alive. */
  #startTimer(): NodeJS.Timeout {
    return setTimeout(() => this.#refresh(), IDLE_MS).unref();
  }

  #refresh(): void {
    const rpcs = this.#dialer.metrics();
    const calls = rpcs.reduce((sum, rpc) => sum + rpc.calls, 0);
    const isInUse = calls !== this.#calls || this.#streams > 0 || rpcs.some(({ inFlight }) => inFlight > 0);
    this.#calls = calls;
    if (isInUse) {
      this.#timer = this.#startTimer();
      return;
    }
    this.#timer = undefined;
    this.#ending = this.#dialer.close();
    this.#dialer = this.#open();
    this.#calls = 0;
  }
}
