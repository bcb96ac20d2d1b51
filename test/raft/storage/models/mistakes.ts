// Mistakes that the crash model must find, each as a patch of src/raft/storage (scripts/code-patch.mjs).

export interface Mistake {
  readonly name: string;
  readonly find: string;
  readonly replace: string;
}

const COMPARISON = "if (checksumOf(puts) === inventory.checksum) return puts;";
const RESCUE_WRITE = "await handle.writeFile(sealRecord(RECORD_KEYS.format, encoded));";
const RESCUE_RENAME = "await rename(unfinishedFileOf(logFile), rescueFileOf(logFile));";
const OPENING = "const environment = await LogEnvironment.open(file, loaded);";

export const MISTAKES: readonly Mistake[] = [
  { name: "a commit does not flush", find: "noMetaSync: canDeferMetaFlush()", replace: "noSync: true" },
  {
    name: "the start does not search",
    find: "pagesOf(file, file.meta.transaction + 1n)",
    replace: "pagesOf(file, -1n)",
  },
  {
    name: "the search ends at the last page of the newest commit",
    find: "new PageSet(pageCount(file) - 1)",
    replace: "new PageSet(file.meta.lastPage)",
  },
  {
    name: "the search gives up after one page with the inventory",
    find: COMPARISON,
    replace: `${COMPARISON} break;`,
  },
  { name: "the inventory's checksum is not compared", find: COMPARISON, replace: "return puts;" },
  {
    name: "the inventory's number is not compared",
    find: "isSameBatch(inventory, { session, number: number + 1n })",
    replace: "inventory.session",
  },
  {
    name: "the inventory omits a put",
    find: "name, writes.puts)",
    replace: "name, writes.puts.slice(0, -1))",
  },
  {
    name: "the first batch of a session flushes once",
    find: "if (previous === undefined) await this.flushMetaPage();",
    replace: "if (false);",
  },
  {
    name: "a truncation flushes once",
    find: "writes.remove(LogDatabase.ENTRIES, key)",
    replace: "writes.discard(LogDatabase.ENTRIES, key)",
  },
  {
    name: "the return of a group flushes once",
    find: "writes.remove(LogDatabase.GROUPS, groupRecordKey(groupId, GROUP_RECORD_KEYS.removed))",
    replace: "writes.discard(LogDatabase.GROUPS, groupRecordKey(groupId, GROUP_RECORD_KEYS.removed))",
  },
  { name: "a commit without an inventory keeps the session", find: "this.#newest = undefined;", replace: "" },
  {
    name: "a commit without an inventory flushes once",
    find: "await this.flushMetaPage(); return isAccepted;",
    replace: "return isAccepted;",
  },
  {
    name: "a lost batch is not saved before it is committed",
    find: "await writeRescueFile(file, lostBatch.previous, lostBatch.puts);",
    replace: "",
  },
  {
    name: "the saved batch is not flushed",
    find: `${RESCUE_WRITE} await flushHandle(handle);`,
    replace: RESCUE_WRITE,
  },
  {
    name: "the name of the saved batch is not flushed",
    find: `${RESCUE_RENAME} await syncFolder(dirname(logFile));`,
    replace: RESCUE_RENAME,
  },
  {
    name: "an outdated saved batch is trusted",
    find: "!isSameBatch(rescued.previous, previous)",
    replace: "false",
  },
  {
    name: "the start does not flush the meta pages",
    find: "await metaPages.writeAgain(metaBytes);",
    replace: "",
  },
  {
    name: "the start flushes the meta pages without writing them again",
    find: "await metaPages.writeAgain(metaBytes);",
    replace: "await metaPages.flush();",
  },
  {
    name: "the start reads the meta pages a second time",
    find: "MetaPages.open(file); try { await metaPages.writeAgain(metaBytes);",
    replace: `MetaPages.open(file); try { const again = (await import("../lmdb/lmdb-file.js")).LmdbFile.open(file);
      await metaPages.writeAgain(again.metaBytes).finally(() => again.close());`,
  },
  {
    name: "the start does not flush the name of a compacted file",
    find: `await syncFolder(dirname(file)); ${OPENING}`,
    replace: `if (loaded.groups.get(0n).extent.last === 0n) await syncFolder(dirname(file)); ${OPENING}`,
  },
];
