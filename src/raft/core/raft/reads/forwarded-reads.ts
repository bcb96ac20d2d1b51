// Matches a leader's responses with the reads that this node has forwarded. The embedder's context is not enough for that: a late
// response to an earlier use of it, also from before a restart, would confirm a read with an index that is too old. So each request
// has a token in the `context` of its entry, which the leader echoes. raft-rs echoes the whole entry (decision 0004).

import type { ReadState } from "../../ready.js";
import type { RaftState } from "../state.js";
import { decodeToken, encodeToken } from "./read-queue.js";

/** The reads with one context that are not confirmed yet. */
interface OpenReads {
  readonly firstToken: bigint;
  /** Only the response to the latest read is valid for all of them. */
  readonly latestToken: bigint;
  readonly latestTick: number;
  /** The number of their responses that have arrived, and wait for that one. */
  responses: number;
}

/** A read without a response is forgotten after at least this many election timeouts. */
const KEPT_TIMEOUTS = 10;

export class ForwardedReads {
  readonly #raft: RaftState;
  readonly #open = new Map<string, OpenReads>();
  #lastToken: bigint;
  /** When lost reads were last forgotten, and the last token at that time. */
  #sweep: { readonly tick: number; readonly token: bigint };

  constructor(raft: RaftState) {
    this.#raft = raft;
    // Nothing on the disk tells two runs of a node apart, so each begins at a random token.
    this.#lastToken = BigInt(raft.settings.randomInt(0, 2 ** 31) >>> 0) << 32n;
    this.#sweep = { tick: raft.ticksSinceStart, token: this.#lastToken };
  }

  /**
   * Registers a read, and returns the token for its request.
   * @returns undefined if a response already waits for a later one with this context. A context that is repeated faster than a round
   *   trip would otherwise never be confirmed. The later response may be lost, so this lasts at most an election timeout.
   */
  add(context: Uint8Array): Uint8Array | undefined {
    this.#forgetLost();
    const { ticksSinceStart: tick, settings } = this.#raft;
    const key = keyOf(context);
    const open = this.#open.get(key);
    if (open !== undefined && open.responses > 0 && tick - open.latestTick < settings.electionTick)
      return undefined;
    this.#lastToken += 1n;
    const token = this.#lastToken;
    const { firstToken = token, responses = 0 } = open ?? {};
    this.#open.set(key, { firstToken, latestToken: token, latestTick: tick, responses });
    return encodeToken(token);
  }

  /** Returns how many reads this response confirms. One without a token is trusted, because its request had none. */
  confirm(context: Uint8Array, requestToken: Uint8Array): number {
    const key = keyOf(context);
    const token = decodeToken(requestToken);
    if (token === undefined) {
      this.#open.delete(key);
      return 1;
    }
    const open = this.#open.get(key);
    if (open === undefined || token < open.firstToken || token > open.latestToken) return 0;
    open.responses += 1;
    if (token < open.latestToken) return 0;
    this.#open.delete(key);
    return open.responses;
  }

  #forgetLost(): void {
    const { ticksSinceStart, settings } = this.#raft;
    if (ticksSinceStart - this.#sweep.tick < KEPT_TIMEOUTS * settings.electionTick) return;
    for (const [key, open] of this.#open) if (open.latestToken <= this.#sweep.token) this.#open.delete(key);
    this.#sweep = { tick: ticksSinceStart, token: this.#lastToken };
  }
}

/**
 * Takes the confirmed reads for a Ready. Responses are matched only now, because a context may be used again while its response waits
 * here. Without `forwarded`, a token is from before a restart.
 */
export function takeReadStates(raft: RaftState, forwarded: ForwardedReads | undefined): ReadState[] {
  const states: ReadState[] = [];
  if (raft.readStates.length === 0) return states;
  for (const { index, requestCtx, requestToken } of raft.readStates.splice(0)) {
    const count = forwarded?.confirm(requestCtx, requestToken) ?? (requestToken.length === 0 ? 1 : 0);
    for (let nth = 0; nth < count; nth += 1) states.push({ index, requestCtx });
  }
  return states;
}

function keyOf(context: Uint8Array): string {
  return context.join();
}
