// A service registry: an instance is listed while its process is alive, and clients are notified when instances join or leave.

import type { Lease, PlacementClient } from "raft-node/client";
import { follow } from "./follow.ts";

/**
 * Lists the instance until `revoke()` is called, or until `ttlMs` after this process dies. Register again if the lease's `signal`
 * is aborted.
 */
export async function register(
  client: PlacementClient,
  service: string,
  address: string,
  ttlMs = 10_000,
): Promise<Lease> {
  const lease = await client.grantLease({ ttlMs });
  try {
    await client.set(`services/${service}/${address}`, "", { leaseId: lease.id });
    return lease;
  } catch (error) {
    // The write may have succeeded anyway, and the key would then stay listed for as long as the lease is renewed.
    await lease.revoke().catch(() => {});
    throw error;
  }
}

/** Yields the addresses of all instances, immediately and after every change. */
export async function* instances(client: PlacementClient, service: string, signal?: AbortSignal) {
  const registered = client.namespace(`services/${service}/`);
  for await (const entries of follow(registered, { prefix: "" }, signal)) yield [...entries.keys()].sort();
}
