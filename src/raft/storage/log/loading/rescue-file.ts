// Keeps a lost batch while a start commits it again, because that commit overwrites the pages in which the batch was found.

import { open, readFile, rename, rm } from "node:fs/promises";
import { dirname } from "node:path";
import { fromBinary } from "@bufbuild/protobuf";
import { RescuedBatchSchema } from "../../../../gen/records/raft_pb.js";
import { flushHandle } from "../../../../util/flush-handle.js";
import { encodeMessage } from "../../../../util/protobuf/codec.js";
import { damagedRecord } from "../../storage-fault.js";
import { isMissing, syncFolder } from "../../storage-files.js";
import { type BatchName, isSameBatch } from "../records/inventory.js";
import { RECORD_KEYS } from "../records/keys.js";
import { sealRecord, unsealRecord } from "../records/record-codec.js";
import type { Put } from "../write-set.js";

function rescueFileOf(logFile: string): string {
  return `${logFile}-batch`;
}

function unfinishedFileOf(logFile: string): string {
  return `${logFile}-batch.tmp`;
}

export async function writeRescueFile(
  logFile: string,
  previous: BatchName,
  puts: readonly Put[],
): Promise<void> {
  const encoded = encodeMessage(RescuedBatchSchema, { previous, puts: [...puts] });
  const handle = await open(unfinishedFileOf(logFile), "w");
  try {
    await handle.writeFile(sealRecord(RECORD_KEYS.format, encoded));
    await flushHandle(handle);
  } finally {
    await handle.close();
  }
  await rename(unfinishedFileOf(logFile), rescueFileOf(logFile));
  await syncFolder(dirname(logFile));
}

/**
 * Returns the puts of the batch after `previous`. Undefined if there is no file, or if the log has its batch by now.
 * @throws StorageFault `checksum`
 */
export async function readRescueFile(logFile: string, previous: BatchName): Promise<Put[] | undefined> {
  const file = rescueFileOf(logFile);
  if (isMissing(file)) return undefined;
  const encoded = unsealRecord(RECORD_KEYS.format, await readFile(file));
  if (encoded === undefined) throw damagedRecord(file, RECORD_KEYS.format);
  const rescued = fromBinary(RescuedBatchSchema, encoded);
  if (rescued.previous === undefined || !isSameBatch(rescued.previous, previous)) return undefined;
  return rescued.puts.map(({ database, key, value }) => ({
    database,
    key: Buffer.from(key),
    value: Buffer.from(value),
  }));
}

export async function removeRescueFile(logFile: string): Promise<void> {
  for (const file of [rescueFileOf(logFile), unfinishedFileOf(logFile)]) await rm(file, { force: true });
}
