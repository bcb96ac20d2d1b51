// A store that is rebuilt with empty folders uses the same revisions again. Its random id keeps a client from continuing a
// listing or a watch of the former store in the new one.

import { ServiceError } from "../../../raft/routing/errors.js";

/** The part of the store that its identity is read from. */
export interface IdentifiedStore {
  /** 0n or absent if the store has no id yet. */
  readonly storeId?: bigint | undefined;
}

/** @throws ServiceError `compacted`, after which clients read the current state again */
export function requireSameStore({ storeId = 0n }: IdentifiedStore, expectedId = 0n): void {
  if (storeId === 0n || expectedId === 0n || storeId === expectedId) return;
  throw new ServiceError(
    "compacted",
    "the revision belongs to another store, which this one may have replaced: read the current state and continue from its revision",
  );
}
