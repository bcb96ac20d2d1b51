// Fails each file operation of a call in turn. The operations are discovered at run time, so that steps added later are covered
// too.

import fileSystem, { type FileHandle } from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { vi } from "vitest";
import { MetaPages } from "../../src/raft/storage/lmdb/meta-pages.js";

const BY_PATH = ["mkdir", "open", "readFile", "readdir", "rename", "rm", "unlink", "writeFile"] as const;
const BY_HANDLE = ["datasync", "sync", "write", "writeFile"] as const;
const MAX_OPERATIONS = 100;

type Name = (typeof BY_PATH)[number] | (typeof BY_HANDLE)[number];

/** One file operation of a call, such as the first `writeFile` or the second `rename`. */
interface Operation {
  readonly name: Name;
  readonly nth: number;
}

/**
 * Calls `run` with attempt numbers from 0: first without a failure, then once for each file operation of the call that `run`
 * passes to `failing`. Resolves with the names of the operations that were failed.
 */
export async function failEachFileOperation(
  run: (attempt: number, failing: <T>(call: () => Promise<T>) => Promise<T>) => Promise<void>,
): Promise<readonly Name[]> {
  const used = new Set<Name>();
  await run(0, (call) => failing(undefined, call, (name) => used.add(name)));
  const failed: Name[] = [];
  let attempt = 0;
  // Operations are counted per name, because background work can change their overall order.
  for (const name of used) {
    for (let nth = 0; ; nth += 1) {
      attempt += 1;
      if (attempt > MAX_OPERATIONS)
        throw new Error(`the call makes more than ${MAX_OPERATIONS} file operations`);
      let hasFailed = false;
      const onUse = (_: Name, isFailing: boolean) => {
        hasFailed ||= isFailing;
      };
      await run(attempt, (call) => failing({ name, nth }, call, onUse));
      if (!hasFailed) break;
      failed.push(name);
    }
  }
  return failed;
}

/** Like `failEachFileOperation`, for a running node. It spares the flushes of the log, whose failure stops all groups of the node. */
export async function failEachFileOperationBesideLog(
  run: Parameters<typeof failEachFileOperation>[0],
): Promise<readonly Name[]> {
  using _ = vi.spyOn(MetaPages.prototype, "flush").mockResolvedValue();
  return await failEachFileOperation(run);
}

async function failing<T>(
  operation: Operation | undefined,
  call: () => Promise<T>,
  onUse: (name: Name, isFailing: boolean) => void,
): Promise<T> {
  let count = 0;
  return beforeFileOperations(call, (name) => {
    const isFailing = name === operation?.name && count++ === operation.nth;
    onUse(name, isFailing);
    return isFailing ? Promise.reject(new Error(`EIO: injected failure of ${name}`)) : undefined;
  });
}

/** Runs `before` ahead of each file operation within `call`. The operation waits for its result, and fails if that rejects. */
export async function beforeFileOperations<T>(
  call: () => Promise<T>,
  before: (name: Name) => Promise<void> | undefined,
): Promise<T> {
  const undo: (() => void)[] = [];
  const watch = <K extends Name>(owner: Readonly<Record<K, object>>, name: K): void => {
    const real = owner[name];
    const watched = new Proxy(real, {
      apply(target, self, args) {
        const run = (): unknown => Reflect.apply(Object(target), self, args);
        const first = before(name);
        return first === undefined ? run() : first.then(run);
      },
    });
    Reflect.set(owner, name, watched);
    undo.push(() => Reflect.set(owner, name, real));
  };
  const handle = await fileSystem.open(import.meta.dirname);
  const handles: FileHandle = Object.getPrototypeOf(handle);
  await handle.close();
  for (const name of BY_PATH) watch(fileSystem, name);
  for (const name of BY_HANDLE) watch(handles, name);
  syncBuiltinESMExports();
  try {
    return await call();
  } finally {
    for (const each of undo) each();
    syncBuiltinESMExports();
  }
}
