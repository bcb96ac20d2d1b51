// The nodes that a client knows, and how it reaches them. Every call and stream of a client dials here, and sends these headers.

import { create, type DescMessage, type DescMethodUnary, type MessageShape } from "@bufbuild/protobuf";
import type { Transport } from "@connectrpc/connect";
import type { GroupId } from "../core/types.js";
import { RaftMetricsService } from "../gen/service_pb.js";
import { addressProblem } from "../services/address.js";
import { callUnary } from "../services/unary.js";
import { GROUP_HEADER } from "../transport/headers.js";
import type { ClientDialer } from "./options.js";

export interface KnownNodesOptions {
  /** Must not be empty. */
  readonly endpoints: readonly string[];
  readonly dialer: ClientDialer;
  readonly group: GroupId;
  readonly random: () => number;
  /** False if the addresses in the membership cannot be dialled, so that only `endpoints` are used. */
  readonly learnsMembers: boolean;
}

interface MemberAddresses {
  readonly clusterId: string;
  /** The log index of the membership. */
  readonly index: bigint;
  readonly addresses: readonly string[];
}

/** How often a client refreshes the members' addresses, normally and after failures. */
const REFRESH_MS = 60_000;
const REFRESH_AFTER_FAILURE_MS = 1_000;
const REFRESH_DEADLINE_MS = 2_000;

export class KnownNodes {
  readonly random: () => number;
  /** The headers of every call. Group 0 needs none. */
  readonly headers: Readonly<Record<string, string>>;
  /** The headers with which the client's own queries authenticate, if the dialer does not. */
  credentials: Readonly<Record<string, string>> = {};
  /** The node on which the last call succeeded. */
  preferred: string | undefined;
  readonly #options: KnownNodesOptions;
  readonly #closing = new AbortController();
  #endpoints: readonly string[];
  #newestMembers: MemberAddresses | undefined;
  /** Starts far enough in the past that the first failure triggers a refresh. */
  #refreshedMs = performance.now() - REFRESH_AFTER_FAILURE_MS;
  #refreshing = false;

  constructor(options: KnownNodesOptions) {
    this.#options = options;
    this.random = options.random;
    this.headers = options.group === 0n ? {} : { [GROUP_HEADER]: options.group.toString() };
    this.#endpoints = options.endpoints;
    this.preferred = this.pick(options.endpoints);
  }

  /** The configured endpoints, and the members as of the last refresh. */
  get endpoints(): readonly string[] {
    return this.#endpoints;
  }

  /** Aborts when the client closes and no further call can be made. */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  get isClosed(): boolean {
    return this.closing.aborted;
  }

  /** Cancels calls that are waiting to retry, and gives attempts in flight a short time to finish. */
  close(): Promise<void> {
    this.#closing.abort();
    return this.#options.dialer.close();
  }

  dial(endpoint: string): Transport {
    return this.#options.dialer.dial(endpoint);
  }

  pick(candidates: readonly string[]): string {
    return candidates[Math.floor(this.random() * candidates.length)] ?? "";
  }

  /** Whether a call that failed with this error certainly never reached its node. */
  readonly neverSent = (error: unknown): boolean => this.#options.dialer.neverSent(error);

  /** Sends one of the client's own queries, such as for the leader. */
  query<I extends DescMessage, O extends DescMessage>(
    endpoint: string,
    method: DescMethodUnary<I, O>,
    timeoutMs: number,
  ): Promise<MessageShape<O>> {
    const headers = { ...this.credentials, ...this.headers };
    return callUnary(this.dial(endpoint), method, create(method.input), { timeoutMs, headers });
  }

  /** Refreshes the members' addresses in the background from a responsive node, because the configured nodes may be replaced. */
  refreshWhenDue(endpoint: string, hadFailures: boolean): void {
    const ageMs = performance.now() - this.#refreshedMs;
    const isDue = ageMs >= (hadFailures ? REFRESH_AFTER_FAILURE_MS : REFRESH_MS);
    if (!isDue || this.#refreshing || this.isClosed || !this.#options.learnsMembers) return;
    this.#refreshing = true;
    this.#learnMembers(endpoint)
      .catch(() => undefined)
      .finally(() => {
        this.#refreshing = false;
        this.#refreshedMs = performance.now();
      });
  }

  /**
   * Keeps the newest member list, because a partitioned node may report members that are gone. An older list is used too, because
   * a cluster restored under its old id restarts its indexes.
   */
  async #learnMembers(endpoint: string): Promise<void> {
    const { clusterId, membership } = await this.query(
      endpoint,
      RaftMetricsService.method.members,
      REFRESH_DEADLINE_MS,
    );
    const addresses = (membership?.members ?? [])
      .map(({ address }) => address)
      .filter((address) => addressProblem(address) === undefined);
    const reported = { clusterId, index: membership?.index ?? 0n, addresses };
    const known = this.#newestMembers;
    const newest = known?.clusterId === clusterId && known.index > reported.index ? known : reported;
    this.#newestMembers = newest;
    this.#endpoints = [...new Set([...this.#options.endpoints, ...newest.addresses, ...reported.addresses])];
  }
}
