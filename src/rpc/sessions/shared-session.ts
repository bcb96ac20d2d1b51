// A reference-counted session that is closed after it has been unused for a moment.

import type { Cancel, Clock } from "../../util/clock.js";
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

  /** Each call must be matched by a call of `release`. */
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

  /** Closes the session as `Http2Session.close` does. The next `acquire` opens a new one. */
  async close(): Promise<void> {
    this.#cancelClose();
    const session = this.#session;
    this.#session = undefined;
    await session?.close();
  }
}
