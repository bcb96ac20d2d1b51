// Restricts a folder to one process. The lock is a listening socket in the folder. The kernel closes it however the process ends,
// so a connection attempt detects a stale lock after a crash. This also works with reused process ids and with containers that
// cannot see each other's processes. Windows has no sockets in folders, so there the claim is a file that stands for a named pipe.

import { randomBytes } from "node:crypto";
import { closeSync, openSync, symlinkSync, unlinkSync } from "node:fs";
import { readdir, readFile, rm, writeFile } from "node:fs/promises";
import { createConnection, createServer, type Server, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { basename, dirname, join, resolve } from "node:path";
import { hasCode } from "../../util/thrown.js";
import { OWN_FOLDER_REMEDY, StorageFault } from "./storage-fault.js";

/** A `SqliteStateMachine` locks its folder through this file instead. */
export const SQLITE_LOCK_FILE = "lock";

const PREFIX = "lock-";
/** Suffix of a claim that is a regular file instead of a socket. */
const FILE_ENDING = ".pid";
/** Marks the claim of a state, which may share its folder with the log. */
const STATE_MARK = "-state";
/** Strict on purpose: stale claims are deleted, and the user may have named the wrong folder. */
const CLAIM_NAME = /^lock-\d+-[0-9a-f]{12}(-state)?(\.pid)?$/;
/** Longer paths do not fit into a socket address. The smallest limit on any system is 103 bytes. */
const MAX_SOCKET_PATH_BYTES = 100;
const CONNECT_TIMEOUT_MS = 5_000;
const REFUSALS = ["ECONNREFUSED", "ENOENT", "ENOTSOCK"];

/** The names of the claims that this thread holds on states. */
const ownStateClaims = new Set<string>();

/** How a claim is held. Without sockets and named pipes, a file relies on process ids, which other containers cannot see. */
export type LockKind = "socket" | "file";

export class FolderLock {
  readonly #file: string;
  readonly #server: Server | undefined;
  readonly #connections = new Set<Socket>();
  #released: Promise<void> | undefined;

  private constructor(file: string, server: Server | undefined) {
    this.#file = file;
    this.#server = server;
  }

  /**
   * Locks `dir`. Creates a claim under a unique name first, then checks for other live claims. So at most one of two concurrent
   * processes succeeds, and removing a stale claim never removes a live one.
   * @throws StorageFault `locked`
   */
  static acquire(dir: string, kind: LockKind = defaultKind()): Promise<FolderLock> {
    return FolderLock.#acquire(dir, kind, "");
  }

  /**
   * Locks the state in `dir`, because a second opener would share its LMDB lock file. This thread may lock it again, because
   * lmdb opens a file only once in a process, and a test may imitate a crash by not closing the state.
   * @throws StorageFault `locked`
   */
  static acquireState(dir: string): Promise<FolderLock> {
    return FolderLock.#acquire(dir, defaultKind(), STATE_MARK);
  }

  static async #acquire(dir: string, kind: LockKind, mark: string): Promise<FolderLock> {
    const lock = await FolderLock.#claim(dir, kind, mark);
    if (mark === STATE_MARK) ownStateClaims.add(basename(lock.#file));
    try {
      let found = false;
      for (const name of await readdir(dir)) {
        const file = join(dir, name);
        if (markOf(name) !== mark) continue;
        if (file === lock.#file) found = true;
        else if (ownStateClaims.has(name)) continue;
        else if (await isAlive(file)) throw locked(dir, name);
        else await rm(file, { force: true });
      }
      // Another process deleted this claim as stale before its socket was listening.
      if (!found) throw locked(dir, `${PREFIX}unknown`);
      return lock;
    } catch (error) {
      await lock.release();
      throw error;
    }
  }

  static async #claim(dir: string, kind: LockKind, mark: string): Promise<FolderLock> {
    const file = join(dir, `${PREFIX}${process.pid}-${randomBytes(6).toString("hex")}${mark}`);
    const server = kind === "socket" ? await listen(file) : undefined;
    if (server !== undefined) return new FolderLock(file, server);
    const claim = file + FILE_ENDING;
    const pipe = process.platform === "win32" ? await listen(pipeOf(claim)) : undefined;
    const description = { ...(await describeProcess(process.pid)), ...(pipe && { hasPipe: true }) };
    await writeFile(claim, JSON.stringify(description), { flag: "wx" }).catch((error: unknown) => {
      pipe?.close();
      throw error;
    });
    return new FolderLock(claim, pipe);
  }

  /** Hands the connections of `connectToHolder` to `accept`. Until then, they are closed at once. */
  serve(accept: (connection: Socket) => void): void {
    this.#server?.removeAllListeners("connection").on("connection", (connection) => {
      this.#connections.add(connection);
      connection.on("error", () => {}).on("close", () => this.#connections.delete(connection));
      accept(connection.unref());
    });
  }

  release(): Promise<void> {
    this.#released ??= this.#release();
    return this.#released;
  }

  async #release(): Promise<void> {
    const server = this.#server;
    for (const connection of this.#connections) connection.destroy();
    if (server !== undefined) await new Promise<void>((settle) => server.close(() => settle()));
    ownStateClaims.delete(basename(this.#file));
    await rm(this.#file, { force: true });
  }
}

/**
 * Returns the claim name and process id of the lock's holder, or undefined if the folder is not locked. Takes no lock and writes
 * nothing, so the result may be out of date immediately.
 */
export async function findHolder(dir: string): Promise<{ claim: string; pid: number } | undefined> {
  for (const name of await readdir(dir)) {
    if (markOf(name) === "" && (await isAlive(join(dir, name)))) {
      return { claim: name, pid: Number(name.split("-")[1]) };
    }
  }
  return undefined;
}

/** Connects to the process that has made a claim. Returns undefined if it cannot be reached. The caller must close the socket. */
export async function connectToHolder(claim: string): Promise<Socket | undefined> {
  const isFile = claim.endsWith(FILE_ENDING);
  if (isFile && process.platform !== "win32") return undefined;
  const outcome = await connect(isFile ? pipeOf(claim) : claim);
  return typeof outcome === "string" ? undefined : outcome;
}

export function isClaim(name: string): boolean {
  return CLAIM_NAME.test(name);
}

/** Returns undefined if the name is not that of a claim. */
function markOf(name: string): string | undefined {
  const [claim, mark = ""] = CLAIM_NAME.exec(name) ?? [];
  return claim === undefined ? undefined : mark;
}

function defaultKind(): LockKind {
  return process.platform === "win32" ? "file" : "socket";
}

function pipeOf(claim: string): string {
  return `\\\\.\\pipe\\raft-node-${basename(claim)}`;
}

/**
 * Listens on a socket at `file`. Returns undefined if the file system does not support sockets, or cannot change their mode, as in a
 * folder that a Mac shares with a container.
 */
async function listen(file: string): Promise<Server | undefined> {
  const server = createServer((socket) => socket.destroy());
  const listening = await withShortPath(file, (path) => {
    return new Promise<boolean>((settle) => {
      server.once("error", () => settle(false));
      // `exclusive`: otherwise the primary process of `node:cluster` would hold the socket for its workers. `writableAll`: a user
      // with read-only access to the folder must be able to check whether the holder is alive.
      server.listen({ path, exclusive: true, writableAll: true }, () => settle(true));
    }).catch(() => false);
  });
  if (listening !== true) return undefined;
  server.removeAllListeners("error");
  server.on("error", () => {});
  server.unref();
  return server;
}

async function isAlive(file: string): Promise<boolean> {
  return file.endsWith(FILE_ENDING) ? isProcessAlive(file) : isListening(file);
}

async function isListening(file: string): Promise<boolean> {
  const outcome = await connect(file);
  if (typeof outcome !== "string") outcome.destroy();
  // A suspended process still has its socket, so anything but a clear refusal counts as alive.
  return outcome !== "refused";
}

type ConnectOutcome = Socket | "refused" | "unknown";

async function connect(file: string): Promise<ConnectOutcome> {
  const outcome = await withShortPath(file, (path) => {
    return new Promise<ConnectOutcome>((settle) => {
      const socket = createConnection({ path });
      const fail = (outcome: ConnectOutcome): void => {
        socket.destroy();
        settle(outcome);
      };
      socket.setTimeout(CONNECT_TIMEOUT_MS, () => fail("unknown"));
      socket.once("connect", () => settle(socket.setTimeout(0)));
      socket.on("error", (error) => fail(hasCode(error, ...REFUSALS) ? "refused" : "unknown"));
    });
  });
  return outcome ?? "unknown";
}

/** Calls `use` with a path that fits into a socket address. Returns undefined if there is no such path. */
async function withShortPath<T>(file: string, use: (path: string) => Promise<T>): Promise<T | undefined> {
  if (Buffer.byteLength(file) <= MAX_SOCKET_PATH_BYTES) return use(file);
  if (process.platform !== "linux") return withLinkedFolder(file, use);
  const descriptor = openSync(dirname(file), "r");
  try {
    return await use(`/proc/self/fd/${descriptor}/${basename(file)}`);
  } finally {
    closeSync(descriptor);
  }
}

/** Reaches the file through a temporary link to its folder. */
async function withLinkedFolder<T>(file: string, use: (path: string) => Promise<T>): Promise<T | undefined> {
  const link = join(tmpdir(), `lock-${randomBytes(6).toString("hex")}`);
  const path = join(link, basename(file));
  if (Buffer.byteLength(path) > MAX_SOCKET_PATH_BYTES) return undefined;
  try {
    symlinkSync(resolve(dirname(file)), link);
  } catch {
    return undefined;
  }
  return use(path).finally(() => unlinkSync(link));
}

interface ProcessDescription {
  readonly pid: number;
  /** The start time, which distinguishes processes that reuse an id. Empty if the system does not report it. */
  readonly start: string;
  readonly boot: string;
}

async function isProcessAlive(file: string): Promise<boolean> {
  let owner: unknown;
  try {
    owner = JSON.parse(await readFile(file, "utf8"));
  } catch {
    // A live process has written its claim in full before the claim is checked.
    return false;
  }
  if (!isProcessDescription(owner)) return false;
  if ("hasPipe" in owner) return isListening(pipeOf(file));
  const now = await describeProcess(owner.pid);
  if (now.boot !== owner.boot || now.start !== owner.start) return false;
  try {
    process.kill(owner.pid, 0);
    return true;
  } catch (error) {
    return error instanceof Error && "code" in error && error.code === "EPERM";
  }
}

async function describeProcess(pid: number): Promise<ProcessDescription> {
  const [stat, boot] = await Promise.all([
    readFile(`/proc/${pid}/stat`, "utf8").catch(() => ""),
    readFile("/proc/sys/kernel/random/boot_id", "utf8").catch(() => ""),
  ]);
  // The program name, in parentheses, may contain any character. The start time is field 22.
  const start = stat.slice(stat.lastIndexOf(")") + 2).split(" ")[19] ?? "";
  return { pid, start, boot: boot.trim() };
}

function isProcessDescription(value: unknown): value is ProcessDescription {
  return (
    typeof value === "object" &&
    value !== null &&
    "pid" in value &&
    typeof value.pid === "number" &&
    "start" in value &&
    "boot" in value
  );
}

function locked(dir: string, claimName: string): StorageFault {
  const [, pid] = claimName.split("-");
  // A process in another container may have the same id.
  const self = "this process itself, or by another container's process with the same process id";
  const hasOwnPid = Number(pid) === process.pid;
  const stop = hasOwnPid
    ? "if this node is running already, as after a hot reload or in a worker thread, reuse it or stop it first"
    : "if that process is this node, stop it first";
  const reused = claimName.endsWith(FILE_ENDING)
    ? "if it is a program without a node, delete this file; "
    : "";
  return new StorageFault("locked", {
    file: join(dir, claimName),
    problem: `the folder is in use by ${hasOwnPid ? self : `process ${pid}`}`,
    remedy: `${stop}; ${reused}otherwise ${OWN_FOLDER_REMEDY}`,
  });
}
