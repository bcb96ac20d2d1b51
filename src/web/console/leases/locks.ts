// Finds locks and elections by the keys of their holders and waiters. etcd's clients write `NAME/LEASE`, with the lease id in
// hex. PlacementClient adds a suffix to that.

import type { LeaseInfo } from "../../../gen/raftnode/kv_pb.js";

export interface Place {
  readonly key: string;
  readonly createRevision: bigint;
  readonly lease: LeaseInfo;
}

export interface Lock {
  readonly name: string;
  readonly holder: Place;
  /** In queue order. */
  readonly waiting: readonly Place[];
}

const PLACE = /^(.+)\/([0-9a-f]+)(?:-[0-9a-f]{16})?$/s;

export function locksOf(leases: readonly LeaseInfo[]): readonly Lock[] {
  const queues = new Map<string, Place[]>();
  for (const lease of leases) {
    for (const { key, createRevision } of lease.firstKeys) {
      const [, name, id] = PLACE.exec(key) ?? [];
      if (name === undefined || id !== lease.leaseId.toString(16)) continue;
      queues.set(name, [...(queues.get(name) ?? []), { key, createRevision, lease }]);
    }
  }
  return [...queues].flatMap(([name, places]) => {
    const [holder, ...waiting] = places.sort((a, b) => Number(a.createRevision - b.createRevision));
    return holder === undefined ? [] : [{ name, holder, waiting }];
  });
}
