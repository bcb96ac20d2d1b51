// The jump of a restored or recovered group, with the runtime's rules. The state of a node is the list of the entries that it has
// applied, so a snapshot carries that list, and the guarantees can compare logs across a jump.

import { create } from "@bufbuild/protobuf";
import { SnapshotSchema } from "../../../src/gen/eraftpb_pb.js";
import {
  type ConfState,
  type Message,
  NO_LIMIT,
  type RawNode,
  type Snapshot,
} from "../../../src/raft/core/index.js";
import { indexAfterJump } from "../../../src/raft/core/raft/election/jump.js";
import { ForkGuard } from "../../../src/raft/runtime/comparison/fork-guard.js";
import { membershipOf } from "../../../src/raft/runtime/membership/membership.js";
import { describeEntry, textOf } from "./describe.js";

const IGNORE = (): void => {};

export function entriesIn(snapshot: Snapshot | undefined): string[] {
  return snapshot === undefined ? [] : textOf(snapshot.data).split("\n");
}

/** Describes the entries that follow a node's snapshot. */
export function entriesOf({ raft: { log } }: RawNode): string[] {
  return log
    .entriesFrom(log.firstIndex(), NO_LIMIT, { canAsync: false, purpose: "other" })
    .map(describeEntry);
}

export function snapshotOfJump(node: RawNode, confState: ConfState): Snapshot {
  const { term, log } = node.raft;
  const metadata = { index: indexAfterJump(term, log.lastIndex()), term, confState };
  return create(SnapshotSchema, { metadata, data: Buffer.from(entriesOf(node).join("\n")) });
}

/** @param restored the snapshot that the state machine has restored, if any */
export function passesForkGuard(
  node: RawNode,
  message: Message,
  confState: ConfState,
  restored: Snapshot | undefined,
): boolean {
  const index = restored?.metadata?.index ?? 1n;
  const membership = membershipOf(
    confState,
    index,
    new Map(),
    restored === undefined ? { pendingJumps: 1 } : {},
  );
  return new ForkGuard({
    node,
    peers: { membership },
    standing: { isForked: false, forked: IGNORE, rejoined: IGNORE },
    logger: { debug: IGNORE, info: IGNORE, warn: IGNORE, error: IGNORE },
  }).accepts(message);
}
