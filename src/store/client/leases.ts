// Implements the PlacementClient calls for leases, and tracks the leases that the client renews until it is closed. The calls are
// documented on PlacementClient.

import { PlacementError } from "../../client/error.js";
import type { GrantLeaseOptions, LeaseView, RequestOptions } from "../../client/options.js";
import { KvService } from "../../gen/raftnode/kv_pb.js";
import { elapsedMs, MIN_RENEWAL_SHARE, readClocks, reliableMs } from "../../protocol/lease-holder.js";
import { durationMs, longMs, shortMs } from "../../protocol/long-duration.js";
import { withJson } from "../../raft/core/json-view.js";
import { plainOptions } from "../../raft/core/plain-options.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import type { ClientChannel } from "./channel.js";
import { Lease, type LeasePeriod } from "./lease.js";

const LEASES_PER_PAGE = 10_000;

export class ClientLeases {
  readonly #held = new Set<Lease>();
  #closed = false;

  /** @param parent the leases of a namespace's parent client. Closing the parent also abandons these leases. */
  constructor(
    private readonly channel: ClientChannel,
    private readonly parent: ClientLeases | undefined,
  ) {}

  async grant(given: GrantLeaseOptions): Promise<Lease> {
    const { ttlMs, id = 0n, ...options } = plainOptions(given);
    const sent = readClocks();
    const request = { ttlMs: shortMs(ttlMs), longTtlMs: longMs(ttlMs), leaseId: id };
    const { leaseId, refused } = await this.channel.write(KvService.method.grantLease, request, options);
    if (refused) {
      throw new PlacementError(
        `lease ${id} already exists`,
        "leaseExists",
        "notApplied",
        undefined,
        undefined,
      );
    }
    // The TTL counts from the first attempt, so a slow response leaves little of it.
    const isFresh = elapsedMs(sent) < ttlMs * MIN_RENEWAL_SHARE;
    const term = { id: leaseId, ttlMs, sent };
    return this.#hold(isFresh ? term : await this.#renewGranted(term, options));
  }

  async keep(id: bigint, options?: RequestOptions): Promise<Lease> {
    return this.#hold(await this.#renew(id, options));
  }

  async revoke(id: bigint, options?: RequestOptions): Promise<boolean> {
    const response = await this.channel.write(KvService.method.revokeLease, { leaseId: id }, options);
    return response.revoked;
  }

  async list(options?: RequestOptions): Promise<readonly LeaseView[]> {
    const views: LeaseView[] = [];
    for (let more = true; more;) {
      const request = { afterLeaseId: views.at(-1)?.id ?? 0n, limit: LEASES_PER_PAGE };
      const page = await this.channel.read(KvService.method.leases, request, options);
      for (const lease of page.leases) {
        views.push({
          id: lease.leaseId,
          ttlMs: durationMs(lease.ttlMs, lease.longTtlMs),
          remainingMs: durationMs(lease.remainingMs, lease.longRemainingMs),
          keys: lease.keys,
        });
      }
      more = page.more;
    }
    return withJson(views);
  }

  /** Stops renewing all leases. */
  close(): void {
    this.#closed = true;
    for (const lease of this.#held) lease.abandon();
  }

  #hold(term: LeasePeriod): Lease {
    const lease = new Lease(term, {
      keep: (id, call) => this.#renew(id, call),
      revoke: (id) => this.revoke(id),
      random: this.channel.nodes.random,
    });
    // The response may have arrived while this client was closing.
    if (this.#isClosed) lease.abandon();
    else this.#track(lease);
    return lease;
  }

  get #isClosed(): boolean {
    if (this.#closed || this.parent === undefined) return this.#closed;
    return this.parent.#isClosed;
  }

  #track(lease: Lease): void {
    this.#held.add(lease);
    lease.signal.addEventListener("abort", () => this.#held.delete(lease), { once: true });
    if (this.parent !== undefined) this.parent.#track(lease);
  }

  /**
   * Renews a new lease within the deadline of the grant call. If that fails but the lease has time left, it keeps retrying by
   * itself.
   */
  async #renewGranted(term: LeasePeriod, options: RequestOptions): Promise<LeasePeriod> {
    const { deadlineMs = this.channel.failover.deadlineMs, signal } = options;
    const leftMs = deadlineMs - elapsedMs(term.sent);
    try {
      return await this.#renew(term.id, { ...plainOptions(options), deadlineMs: Math.max(1, leftMs) });
    } catch (error) {
      if (!(error instanceof PlacementError) || error.reason === "leaseNotFound") throw error;
      const isWanted = signal?.aborted !== true && !this.#isClosed;
      if (isWanted && reliableMs(term) > 0) return term;
      const { message, reason, endpoint } = error;
      const problem = `lease ${term.id} was granted, but could not be renewed in time: ${message}`;
      throw new PlacementError(problem, reason, "applied", endpoint, error.cause);
    }
  }

  /** The TTL counts from the successful attempt, not from earlier ones. */
  #renew(id: bigint, options: RequestOptions | undefined): Promise<LeasePeriod> {
    return this.channel.failover.run(
      { changes: false, retryUnknown: false },
      options,
      async (transport, call) => {
        const sent = readClocks();
        const { ttlMs, longTtlMs } = await callUnary(
          transport,
          KvService.method.keepLease,
          { leaseId: id },
          call,
        );
        return { id, ttlMs: durationMs(ttlMs, longTtlMs), sent };
      },
    );
  }
}
