// Groups whose initial members are not all given the same members or the same state.

import { create } from "@bufbuild/protobuf";
import { SnapshotMetadataSchema } from "../../../src/gen/eraftpb_pb.js";
import { newConfState, newHardState } from "../../../src/raft/core/messages.js";
import type { NodeId } from "../../../src/raft/core/types.js";
import { bootstrapIdOf } from "../../../src/raft/runtime/bootstrap/bootstrap-id.js";
import { BOOTSTRAP_INDEX, BOOTSTRAP_TERM } from "../../../src/raft/runtime/membership/membership.js";
import { LmdbStorage } from "../../../src/raft/storage/lmdb-storage.js";
import { encodeSet } from "../../../src/store/kv/commands/kv-command.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { SimulatedSnapshots } from "./disk/snapshots.js";
import { bootstrapMembership, CLUSTER_ID, type Host } from "./host.js";
import type { Observation } from "./observation.js";

const INITIAL_VALUE = "from before the split";

/**
 * Returns wrong member lists for `self`. None makes it a majority by itself, because that would form a second group, which
 * nothing prevents.
 */
export function otherMembers(ids: readonly NodeId[], self: NodeId): readonly (readonly NodeId[])[] {
  return [[...ids, 99n], ...ids.filter((id) => id !== self).map((id) => [id, self])];
}

/** Writes the folder of a member whose group starts with one key. The caller closes the returned store. */
export async function writeInitialState(
  dir: string,
  host: Host,
  ids: readonly NodeId[],
): Promise<KvStateMachine> {
  const position = { index: BOOTSTRAP_INDEX, term: BOOTSTRAP_TERM };
  const machine = await KvStateMachine.open({ dir: `${dir}/kv` });
  await machine.apply(
    [{ ...position, data: encodeSet("key-0", Buffer.from(INITIAL_VALUE)) }],
    BOOTSTRAP_INDEX,
  );
  const confState = newConfState({ voters: [...ids] });
  const membership = { ...bootstrapMembership(ids), bootstrapId: bootstrapIdOf(confState, INITIAL_VALUE) };
  const snapshots = new SimulatedSnapshots(host.disk);
  const state = await machine.snapshot();
  const metadata = create(SnapshotMetadataSchema, { ...position, confState });
  const snapshot = await snapshots.create(metadata, membership, (sink) => state.write(sink));
  state.release();
  const log = await LmdbStorage.open({ dir, clusterId: CLUSTER_ID, nodeId: host.id, snapshots });
  const hardState = newHardState(BOOTSTRAP_TERM, 0n, BOOTSTRAP_INDEX);
  await log.append({ snapshot, entries: [], hardState, mustSync: true });
  await log.close();
  return machine;
}

/** A member's bootstrap state may differ from that of the others until it applies an entry. */
export function isOfBootstrap(observation: Observation): boolean {
  if (observation.type === "stateIs") return observation.appliedIndex === BOOTSTRAP_INDEX;
  return observation.type === "membership" && observation.membership.index === BOOTSTRAP_INDEX;
}
