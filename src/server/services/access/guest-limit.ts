// Limits the callers of a node that has `expose`, `routes` or `serviceRoles`, but no tokens. A guest gets what is exposed, the metrics
// and the application's own services. Everything else needs the local token of a member, or a node's certificate.

import type { WhoAmIResponse } from "../../../gen/raftnode/access_pb.js";
import { bearer } from "../../../protocol/bearer.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import type { Cancel, Clock } from "../../../util/clock.js";
import { delay } from "../../../util/delay.js";
import { ACCESS_ROLES, type AccessRole, GUEST_ROLES } from "./access-policy.js";
import { hashToken, isLocalToken, NO_LOCAL_TOKEN } from "./access-tokens.js";
import { type Caller, type Identity, tokenOf } from "./authenticator.js";
import { SharedWork } from "./shared-work.js";

/** However many callers wait, a member is asked at most once in this time. */
const QUESTION_INTERVAL_MS = 250;
/** An answer that admits somebody is confirmed this often. */
const CONFIRMATION_INTERVAL_MS = 2_000;
/** A node has a local token, and perhaps a peer token. */
const MAX_HASHES = 2;

export interface GuestLimitOptions extends Omit<MemberTokensOptions, "ownHashes"> {
  readonly localToken: string;
  readonly peerToken: () => string | undefined;
  /** Nodes recognize each other by their certificates. */
  readonly hasMutualTls: boolean;
}

const GUEST: Identity = { name: "a caller without a token", roles: GUEST_ROLES };
const GUEST_OR_NODE: Identity = { ...GUEST, roles: [...GUEST.roles, "peer"] };
const OPERATOR: Identity = { name: "the local token", tokenName: "local", roles: ACCESS_ROLES };
const NODE: Identity = { name: "a node", roles: ACCESS_ROLES };

const ADVICE_FOR_OPERATORS =
  "it needs the node's local token, which is in ~/.raft-node/local.token of the node's user, or else in local.token in its data " +
  "folder. Run the command as that user with a loopback address, or pass that file as --token-file";
const ADVICE_FOR_NODES =
  "only nodes may call it. A node of another host or user must be among this node's addresses or members, or have a copy of " +
  "its ~/.raft-node/local.token, or both need the same access.peerTokenFile";
const ADVICE_FOR_CERTIFIED_NODES =
  "only nodes may call it, and their certificates have a name of tls.peerNames";

export class GuestLimit {
  readonly #localHash: string;
  readonly #members: MemberTokens;

  constructor(private readonly options: GuestLimitOptions) {
    this.#localHash = hashToken(options.localToken);
    this.#members = new MemberTokens({ ...options, ownHashes: () => this.ownHashes });
  }

  /** The hashes of the tokens that this node holds. */
  get ownHashes(): readonly string[] {
    const peerToken = this.options.peerToken();
    return peerToken === undefined ? [this.#localHash] : [this.#localHash, hashToken(peerToken)];
  }

  /** The token by which this node identifies itself to its peers, unless it has a peer token. */
  get tokenForPeers(): string | undefined {
    return this.options.hasMutualTls ? undefined : this.options.localToken;
  }

  /** Whether guests may act as nodes, because a member without a limit looks like a guest. */
  get admitsGuestsAsNodes(): boolean {
    return !this.options.hasMutualTls && this.#members.isAnyOpen;
  }

  identify(caller: Caller): Identity {
    const token = tokenOf(caller);
    if (token !== undefined && this.#isKnown(hashToken(token))) return OPERATOR;
    if (!caller.isPeer) return this.admitsGuestsAsNodes ? GUEST_OR_NODE : GUEST;
    // A call that a node forwards has that node's certificate, but its guest's header.
    return token !== NO_LOCAL_TOKEN && lacksOwnHeader(caller) ? NODE : GUEST_OR_NODE;
  }

  /** Returns the header with which a call is forwarded, if it would otherwise get this node's permissions. */
  forwardedAuthorization(caller: Caller): string | undefined {
    const isGuest = !this.identify(caller).roles.includes("admin");
    return isGuest && lacksOwnHeader(caller) ? bearer(NO_LOCAL_TOKEN) : undefined;
  }

  /** Whether an answer of a member could give one of `roles` to a caller that lacks them. */
  mayBeMember(caller: Caller, roles: readonly AccessRole[]): boolean {
    const token = tokenOf(caller);
    if (token !== undefined && token !== NO_LOCAL_TOKEN) return true;
    return roles.includes("peer") && !this.options.hasMutualTls;
  }

  /** Resolves as soon as the caller has one of `roles`, so that a silent member delays only the callers that are refused. */
  askMembers(caller: Caller, roles: readonly AccessRole[]): Promise<void> {
    const answers = this.#members.ask();
    return new Promise((resolve) => {
      const resolveIfAdmitted = (): void => {
        if (this.identify(caller).roles.some((role) => roles.includes(role))) resolve();
      };
      void Promise.all(answers.map((answer) => answer.then(resolveIfAdmitted))).then(() => resolve());
    });
  }

  /** @param name the method that a guest may not call */
  refusal(name: string, roles: readonly AccessRole[]): ServiceError {
    const forNodes = this.options.hasMutualTls ? ADVICE_FOR_CERTIFIED_NODES : ADVICE_FOR_NODES;
    const advice = roles.includes("admin") ? ADVICE_FOR_OPERATORS : forNodes;
    return new ServiceError("permissionDenied", `expose does not cover ${name}: ${advice}`);
  }

  close(): void {
    this.#members.close();
  }

  #isKnown(hash: string): boolean {
    return this.ownHashes.includes(hash) || this.#members.has(hash);
  }
}

/** The command sends a local token unasked. Any other header may be meant for the application's own services. */
function lacksOwnHeader(caller: Caller): boolean {
  return caller.authorization === undefined || isLocalToken(tokenOf(caller));
}

interface MemberTokensOptions {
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

/**
 * Learns which tokens the other members hold, because nodes of different machines or users create different local tokens. Members reveal
 * only hashes. A caller can prompt a question, but chooses neither its contents nor its recipient.
 */
class MemberTokens {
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
