// Limits of leases. They are part of the replicated state machine, so they change only with the command format.

/** The command format that introduced checkpoints and the current limits. */
export const CHECKPOINTED_LEASES = 5;

export const MIN_LEASE_TTL_MS = 1_000;
/** About 285 years, as in etcd. */
export const MAX_LEASE_TTL_MS = 9_000_000_000_000;
export const MAX_LEASES = 200_000;

export interface LeaseLimits {
  readonly maxTtlMs: number;
  readonly maxLeases: number;
}

const LIMITS: LeaseLimits = { maxTtlMs: MAX_LEASE_TTL_MS, maxLeases: MAX_LEASES };
const FORMER_LIMITS: LeaseLimits = { maxTtlMs: 24 * 60 * 60 * 1_000, maxLeases: 10_000 };

export function leaseLimits(commandFormat: number): LeaseLimits {
  return commandFormat >= CHECKPOINTED_LEASES ? LIMITS : FORMER_LIMITS;
}

/** Returns the oldest command format in which a lease with this TTL can be granted. */
export function formatForTtl(ttlMs: number): number {
  return ttlMs > FORMER_LIMITS.maxTtlMs ? CHECKPOINTED_LEASES : 1;
}

/** Returns an error message, or undefined if the TTL is valid. */
export function ttlProblem(ttlMs: number, { maxTtlMs }: LeaseLimits = LIMITS): string | undefined {
  if (ttlMs >= MIN_LEASE_TTL_MS && ttlMs <= maxTtlMs) return undefined;
  return `ttl_ms is ${ttlMs}: give ${MIN_LEASE_TTL_MS.toLocaleString("en")} to ${maxTtlMs.toLocaleString("en")}`;
}
