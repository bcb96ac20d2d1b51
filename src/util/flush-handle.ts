// Flushes an open file, also under Yarn's Plug'n'Play, which replaces Node's FileHandle by one that cannot flush.

import { fdatasync, fsync } from "node:fs";
import type { FileHandle } from "node:fs/promises";
import { promisify } from "node:util";

/** The handle must stay open until the flush has ended. */
export function flushHandle(handle: FileHandle, method: "sync" | "datasync" = "sync"): Promise<void> {
  // Node's permission model allows only the handle's own methods.
  if (process.versions["pnp"] === undefined) return handle[method]();
  return promisify(method === "sync" ? fsync : fdatasync)(handle.fd);
}
