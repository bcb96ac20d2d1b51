// What a holder needs of a replica or a remote client.

import type { HolderClock } from "../../../protocol/lease-holder.js";
import type { StateCallOptions } from "../../../raft/routing/local-client.js";
import type { LeaseId } from "./lease-id.js";

/** Reaches the leases of one table. Each call retries until its deadline. */
export interface LeaseSource {
  readonly table: string;
  readonly clock: HolderClock;
  /** The default deadline of a call. */
  readonly deadlineMs: number;
  /** Aborts when the node stops, or the client is closed. */
  readonly stopped: AbortSignal;
  random(): number;
  /** @param lease is kept apart from the message, because the default logger reports only so many different messages */
  warn(message: string, lease: string, error: unknown): void;
  /** Whether an error of `renew`, or of the work of `whileHeld`, is that of an outage, although it is no `RaftNodeError`. Default: none is. */
  isOutage?(error: unknown): boolean;
  /** Whether an error of `renew` means that the nodes are gone for now. From the work, the same error may be any service's final one. */
  isAbsence?(error: unknown): boolean;
  /** Returns the TTL. @throws CommandRejected `notFound`, or RaftNodeError */
  renew(lease: LeaseId, options: StateCallOptions): Promise<number>;
  /** Returns the TTL of each lease, or 0 if it needs a call of `renew`, which then has the reason. */
  renewBatch(leases: readonly LeaseId[], options: StateCallOptions): Promise<readonly number[]>;
  release(lease: LeaseId, options: StateCallOptions): Promise<void>;
}
