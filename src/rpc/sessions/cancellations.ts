// Cancels calls without losing their connection. The nghttp2 of Node.js 24 and later counts each frame that arrives for a reset stream
// against the server, and ends the session after 1,000, plus 33 a second. One busy stream can have far more in flight.
//
// So the client first sets the flow-control window of all streams to 0. Once the server has acknowledged that, no data is in flight:
// the client resets the streams and restores the window. Other responses of the connection wait for that round trip.

import type { ClientHttp2Stream, Http2Session } from "node:http2";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { ResetLimiter } from "../http2/reset-limiter.js";
import { resetNow } from "./safe-resets.js";

/** 1.64, which Node.js 22 has, is the newest version that is known not to count. */
const COUNTS_LATE_FRAMES = !/^1\.([0-5]\d|6[0-4])\./.test(process.versions["nghttp2"] ?? "");
/** A small response has up to three frames, so this many calls need no pause. */
const DIRECT_RESETS = { streamResetBurst: 100, streamResetsPerSecond: 10 };
/** Lets the other streams progress, and stays below the limits that servers have for SETTINGS frames. */
const BETWEEN_PAUSES_MS = 20;

const ofSession = new WeakMap<Http2Session, Cancellations>();

/** Releases the stream of a call that has ended. @param mayBeBusy whether its response may have many frames */
export function cancelCall(stream: ClientHttp2Stream, mayBeBusy: boolean): void {
  if (stream.destroyed) return;
  setImmediate(() => {
    const { session } = stream;
    if (!COUNTS_LATE_FRAMES || session === undefined || stream.closed || stream.state.remoteClose === 1)
      return resetNow(stream);
    const cancellations = ofSession.get(session) ?? new Cancellations(session);
    ofSession.set(session, cancellations);
    cancellations.add(stream, mayBeBusy);
  });
}

class Cancellations {
  readonly #direct = new ResetLimiter(DIRECT_RESETS);
  readonly #waiting: ClientHttp2Stream[] = [];
  #isRunning = false;

  constructor(private readonly session: Http2Session) {}

  add(stream: ClientHttp2Stream, mayBeBusy: boolean): void {
    if (!mayBeBusy && this.#direct.admit()) resetNow(stream);
    else {
      this.#waiting.push(stream);
      if (!this.#isRunning) void this.#run();
    }
  }

  /** Never settles if the session ends, which destroys its streams. A server that acknowledges nothing fails the session's PINGs. */
  async #run(): Promise<void> {
    this.#isRunning = true;
    // `localSettings` has only what the server has acknowledged.
    if (this.session.pendingSettingsAck) await this.#acknowledged();
    const { initialWindowSize } = this.session.localSettings;
    while (this.#waiting.length > 0) {
      await this.#setWindow(0);
      for (const stream of this.#waiting.splice(0)) resetNow(stream);
      // SETTINGS would overtake the resets in the same write.
      await nextTurn();
      await this.#setWindow(initialWindowSize);
      await sleep(BETWEEN_PAUSES_MS, undefined, { ref: false });
    }
    this.#isRunning = false;
  }

  #setWindow(initialWindowSize: number | undefined): Promise<void> {
    if (!this.session.destroyed) this.session.settings({ initialWindowSize });
    return this.#acknowledged();
  }

  /** Resolves in a later turn, in which streams may be reset. */
  #acknowledged(): Promise<void> {
    return new Promise((resolve) => this.session.once("localSettings", () => setImmediate(resolve)));
  }
}
