// Limits of leases. They are part of the replicated state machine, so they change only with the command format.

export const MIN_LEASE_TTL_MS = 1_000;
/** About 285 years, as in etcd. */
export const MAX_LEASE_TTL_MS = 9_000_000_000_000;
export const MAX_LEASES = 200_000;

/** Returns an error message, or undefined if the TTL is valid. */
export function ttlProblem(ttlMs: number, { maxTtlMs } = { maxTtlMs: MAX_LEASE_TTL_MS }): string | undefined {
  if (ttlMs >= MIN_LEASE_TTL_MS && ttlMs <= maxTtlMs) return undefined;
  return `ttl_ms is ${ttlMs}: give ${MIN_LEASE_TTL_MS.toLocaleString("en")} to ${maxTtlMs.toLocaleString("en")}`;
}
