// Passes the body of a snapshot to a state machine, and fails a restore that leaves a part of it unread.

import { InvariantViolation } from "../../core/errors.js";
import type { LogIndex } from "../../core/types.js";
import type { HookedMachine } from "../ports/machine-hooks.js";
import type { SnapshotReader } from "../ports/snapshot-store.js";
import { machineChunks } from "../receipts/receipt-section.js";

const READ_BYTES = 256 * 1024;
/** The last chunk has at least this size, so that a reader that ignores a trailer works with every size of body. */
const MIN_LAST_CHUNK_BYTES = READ_BYTES / 2;

const UNREAD_BODY =
  "the state machine's restore did not read the whole snapshot, so its state is incomplete: read the body to its end";

/** @throws InvariantViolation if the machine has not requested the last chunk */
export async function restoreBody(
  machine: HookedMachine,
  index: LogIndex,
  body: SnapshotReader,
): Promise<void> {
  const { reuseRestoreBuffer } = machine;
  const position = { offset: 0 };
  await machine.restore(index, machineChunks(chunksOf(body, reuseRestoreBuffer === true, position)));
  if (position.offset >= body.sizeBytes) return;
  // The body may consist of receipts alone.
  if ((await machineChunks(chunksOf(body, false)).next()).done === true) return;
  try {
    // The next start would serve what is stored under the new index. Under the index 0, it restores the state again.
    if (machine.inMemory !== true) await machine.restore(0n, machineChunks(chunksOf(body, false)));
  } catch (cause) {
    throw new InvariantViolation(`${UNREAD_BODY}, and delete the stored state`, { cause });
  }
  throw new InvariantViolation(UNREAD_BODY);
}

export async function* chunksOf(
  body: SnapshotReader,
  reuseBuffer: boolean,
  position: { offset: number } = { offset: 0 },
): AsyncGenerator<Uint8Array> {
  const memory = reuseBuffer ? new Uint8Array(READ_BYTES) : undefined;
  for (;;) {
    const left = body.sizeBytes - position.offset;
    const chunk =
      left > READ_BYTES
        ? await body.read(position.offset, Math.min(READ_BYTES, left - MIN_LAST_CHUNK_BYTES), memory)
        : await readRest(body, position.offset, memory);
    if (chunk.length === 0) return;
    position.offset += chunk.length;
    yield chunk;
  }
}

/** A store may return fewer bytes than were requested. */
async function readRest(
  body: SnapshotReader,
  offset: number,
  memory: Uint8Array | undefined,
): Promise<Uint8Array> {
  let part = await body.read(offset, READ_BYTES, memory);
  if (part.length === 0 || offset + part.length >= body.sizeBytes) return part;
  const rest = new Uint8Array(body.sizeBytes - offset);
  let filled = 0;
  while (part.length > 0) {
    rest.set(part, filled);
    filled += part.length;
    part = await body.read(offset + filled, READ_BYTES, memory);
  }
  return rest.subarray(0, filled);
}
