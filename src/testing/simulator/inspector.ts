// Reads the snapshot and the comparable state of a replica.

import { NotYetReadable } from "../../database/errors.js";
import type { OpenMachine } from "../cluster/machine-driver.js";
import { START_TIME_MS } from "../cluster/world.js";
import { collectBody } from "../memory-snapshots.js";
import { Ambient } from "./ambient.js";
import { decodeSnapshot, type StateView, viewOf } from "./state-view.js";

export type Inspector<Subject> = (replica: OpenMachine<unknown, Subject>) => Promise<StateView>;

/** @param compare the user's selection of what replicas must agree on */
export function inspector<Subject>(compare: ((subject: Subject) => unknown) | undefined): Inspector<Subject> {
  return async (replica) => {
    if (compare !== undefined)
      return viewOf({ state: await unlessBuilding(() => compare(replica.subject())) });
    const state = replica.state();
    if (replica.isStateComplete) return viewOf({ state });
    return viewOf({ state, snapshot: decodeSnapshot(await snapshotOf(replica)) });
  };
}

/** Returns undefined if the user's function reads an index that is not complete. A query would wait for it. */
export async function unlessBuilding(read: () => unknown): Promise<unknown> {
  try {
    return await read();
  } catch (error) {
    if (error instanceof NotYetReadable) return undefined;
    throw error;
  }
}

/** All replicas see the same clock here, so a snapshot may contain the time at which it was taken. */
export function snapshotOf({ stateMachine }: OpenMachine<unknown, unknown>): Promise<Buffer> {
  return new Ambient(START_TIME_MS, 0).run(async () => {
    const snapshot = await stateMachine.snapshot();
    try {
      return await collectBody((sink) => snapshot.write(sink));
    } finally {
      snapshot.release();
    }
  });
}
