// Digests the state that all members must share. It is line-based, so that differences can be reported.

import type { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { crc32 } from "../../../src/util/checksum.js";
import { finish } from "../../../src/util/work.js";

const CHECKPOINT = "a checkpoint of lease";

/**
 * @param keys the result of `digestAt` for the machine's revision
 * @param revision overrides the machine's revision in the digest
 */
export function digestOf(machine: KvStateMachine, keys: string, revision = machine.revision): string {
  const { sessionCount, compactedRevision, commandFormats } = machine;
  const leases = [...machine.leases].flatMap(({ id, ttlMs, keys, checkpointMs }) => [
    `lease ${id} of ${ttlMs} ms with ${keys.size} keys`,
    ...(checkpointMs === undefined ? [] : [`${CHECKPOINT} ${id} at ${checkpointMs} ms`]),
  ]);
  return [
    `revision ${revision}, ${sessionCount} sessions, compacted ${compactedRevision}, format ${commandFormats.allowed}`,
    ...leases.sort(),
    keys,
  ].join("\n");
}

/** The keys at a revision, and their number according to the index. */
export function digestAt(machine: KvStateMachine, revision: bigint): string {
  const span = { start: Buffer.alloc(0), end: undefined, includes: () => true };
  const { entries } = machine.range({ span, revision, limit: 1_000, maxBytes: 1e6, keysOnly: false });
  const count = finish(machine.read((view) => view.at(revision).count(span)));
  const lines = entries.map(
    ({ key, value, modRevision }) => `${key} of revision ${modRevision}, ${crc32(value).toString(16)}`,
  );
  return [`${count} keys`, ...lines].join("\n");
}

/** A restore removes the checkpoints, because a holder may have renewed its lease after the backup was taken. */
export function afterRestore(digest: string): string {
  return digest
    .split("\n")
    .filter((line) => !line.startsWith(CHECKPOINT))
    .join("\n");
}

/** Describes the lines that only one of the digests has. */
export function differencesOf(digest: string, other: string): string {
  const [lines, others] = [digest, other].map((each) => new Set(each.split("\n")));
  const only = (some = new Set<string>(), rest = new Set<string>()) =>
    [...some].filter((line) => !rest.has(line)).join("; ") || "nothing else";
  return `${only(lines, others)}; another node has ${only(others, lines)}`;
}
