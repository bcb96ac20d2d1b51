// Learns which tokens the other members hold, because nodes of different machines or users create different local tokens.
// Members reveal only hashes. A caller can prompt a question, but chooses neither its contents nor its recipient.

import type { WhoAmIResponse } from "../../../gen/raftnode/access_pb.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import { delay } from "../../../util/delay.js";
import { SharedWork } from "./shared-work.js";

export interface MemberTokensOptions {
  /** Returns the addresses of the other nodes, from this node's settings and membership. */
  readonly addresses: () => Iterable<string>;
  /** Calls `WhoAmI` as a caller without credentials. */
  readonly ask: (address: string) => Promise<Pick<WhoAmIResponse, "roles" | "nodeTokenHashes">>;
  /** Returns the hashes that this node need not learn. */
  readonly ownHashes: () => readonly string[];
  /** Is called when callers may have lost their permission. */
  readonly onWithdrawn: () => void;
  readonly clock: Clock;
}

interface Member {
  readonly question: SharedWork;
  nextQuestionAtMs: number;
  hashes: readonly string[];
  /** It lets every caller act as a node, and therefore sends no token that could identify it. */
  isOpen: boolean;
}

/** However many callers wait, a member is asked at most once in this time. */
const QUESTION_INTERVAL_MS = 250;
/** An answer that admits somebody is confirmed this often. */
const CONFIRMATION_INTERVAL_MS = 2_000;
/** A node has a local token, and perhaps a peer token. */
const MAX_HASHES = 2;

export class MemberTokens {
  readonly #members = new Map<string, Member>();
  readonly #closed = new AbortController();
  readonly #stopConfirming: Cancel;

  constructor(private readonly options: MemberTokensOptions) {
    this.#stopConfirming = options.clock.every(CONFIRMATION_INTERVAL_MS, () => {
      if (this.#some(({ isOpen, hashes }) => isOpen || hashes.length > 0)) this.ask();
    });
  }

  /** Whether a member has no limit, as before its upgrade. Its calls cannot be told from those of other callers. */
  get isAnyOpen(): boolean {
    return this.#some(({ isOpen }) => isOpen);
  }

  has(hash: string): boolean {
    return this.#some(({ hashes }) => hashes.includes(hash));
  }

  /** Returns a promise for each member, which resolves once a new question to it was answered or has failed. */
  ask(): Promise<void>[] {
    const addresses = new Set(this.options.addresses());
    for (const address of this.#members.keys()) {
      if (addresses.has(address)) continue;
      this.#members.delete(address);
      this.options.onWithdrawn();
    }
    return [...addresses].map((address) => this.#memberAt(address).question.done());
  }

  close(): void {
    this.#closed.abort();
    this.#stopConfirming();
  }

  #some(matches: (member: Member) => boolean): boolean {
    for (const member of this.#members.values()) if (matches(member)) return true;
    return false;
  }

  #memberAt(address: string): Member {
    const member: Member = this.#members.get(address) ?? {
      question: new SharedWork(() => this.#update(address, member)),
      nextQuestionAtMs: Number.NEGATIVE_INFINITY,
      hashes: [],
      isOpen: false,
    };
    this.#members.set(address, member);
    return member;
  }

  async #update(address: string, member: Member): Promise<void> {
    const { clock, onWithdrawn } = this.options;
    const { signal } = this.#closed;
    const waitMs = member.nextQuestionAtMs - clock.nowMs();
    if (waitMs > 0) await delay(clock, waitMs, signal);
    if (signal.aborted) return;
    member.nextQuestionAtMs = clock.nowMs() + QUESTION_INTERVAL_MS;
    // A silent member keeps its tokens, so that it need not wait when it returns.
    const { hashes = member.hashes, isOpen = false } = await this.#answerOf(address);
    const hasLess = (member.isOpen && !isOpen) || member.hashes.some((hash) => !hashes.includes(hash));
    member.hashes = hashes;
    member.isOpen = isOpen;
    if (hasLess) onWithdrawn();
  }

  async #answerOf(address: string): Promise<Partial<Pick<Member, "hashes" | "isOpen">>> {
    try {
      const { roles, nodeTokenHashes } = await this.options.ask(address);
      const own = this.options.ownHashes();
      return {
        hashes: nodeTokenHashes.slice(0, MAX_HASHES).filter((hash) => !own.includes(hash)),
        // A member with hashes admits strangers only because of a third. If that counted, two would keep each other open for good.
        isOpen: nodeTokenHashes.length === 0 && roles.includes("peer"),
      };
    } catch {
      return {};
    }
  }
}
