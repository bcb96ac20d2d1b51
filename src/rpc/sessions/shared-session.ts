// One session for many users that come one after the other: it is closed when it was unused for a moment.

import type { Cancel, Clock } from "../../node/ports.js";
import type { TransportError } from "../transport-errors.js";
import type { Http2Session } from "./http2-session.js";

const LINGER_MS = 1_000;

export class SharedSession {
  #session: Http2Session | undefined;
  #users = 0;
  #cancelClose: Cancel = () => {};

  constructor(
    private readonly clock: Clock,
    private readonly open: () => Http2Session,
  ) {}

  /** To be given back by `release`. */
  acquire(): Http2Session {
    this.#cancelClose();
    this.#users += 1;
    this.#session ??= this.open();
    return this.#session;
  }

  release(): void {
    this.#users -= 1;
    if (this.#users > 0 || this.#session === undefined) return;
    this.#cancelClose = this.clock.after(LINGER_MS, () => void this.close());
  }

  /** See `Http2Session.reset`. */
  reset(reason: TransportError): void {
    this.#session?.reset(reason);
  }

  /** Calls under way have a moment to end, see `Http2Session.close`. The next one gets another. */
  async close(): Promise<void> {
    this.#cancelClose();
    const session = this.#session;
    this.#session = undefined;
    await session?.close();
  }
}
