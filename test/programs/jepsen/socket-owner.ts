// Finds the process at the other end of a local connection through Linux's /proc. This lets a proxy identify the calling node
// without reading the traffic.

import { once } from "node:events";
import { existsSync, readdirSync, readlinkSync } from "node:fs";
import { Worker } from "node:worker_threads";

export interface Endpoint {
  readonly host: string;
  readonly port: number;
}

/** The proxies listen on IPv4 only. */
const TABLE = "/proc/net/tcp";
const IPV6_TABLE = "/proc/net/tcp6";

const READER = `
  const { parentPort } = require("node:worker_threads");
  const rowsOf = (path) => require("node:fs").readFileSync(path, "utf8").replace(/.*/, "");
  parentPort.on("message", (paths) => parentPort.postMessage(paths.map(rowsOf).join("")));
`;

/** Without this table, connections have no known owner and links cannot be told apart. */
export function canFindOwners(): boolean {
  return existsSync(TABLE);
}

/**
 * Reading the table takes tens of milliseconds on a busy machine, so a worker thread does it, once for all connections that wait.
 * A read per connection on the proxies' thread would stall every link, and each timeout would cause another connection.
 */
export class SocketOwners {
  // With an inherited `--input-type`, the script would be taken for a module.
  readonly #reader = new Worker(READER, { eval: true, execArgv: [] });
  readonly #tables = [TABLE];
  #lastRead: Promise<unknown> = Promise.resolve();
  #nextRead: Promise<ReadonlyMap<string, string>> | undefined;

  /** `dualStack` also finds callers that reach IPv4 from IPv6 sockets, as grpcio does. It costs a second read. */
  constructor({ dualStack = false } = {}) {
    if (dualStack && existsSync(IPV6_TABLE)) this.#tables.push(IPV6_TABLE);
  }

  /** Returns the one of `pids` that owns the socket bound to `port` and connected to `peer`, if any. */
  async ownerOf(port: number, peer: Endpoint, pids: readonly number[]): Promise<number | undefined> {
    const inode = (await this.#inodes()).get(`${port} ${peer.host}:${peer.port}`);
    return inode === undefined ? undefined : pids.find((pid) => holds(pid, `socket:[${inode}]`));
  }

  async close(): Promise<void> {
    await this.#lastRead;
    await this.#reader.terminate();
  }

  /** Waits for the next read, because one in progress may have missed the caller's socket. */
  #inodes(): Promise<ReadonlyMap<string, string>> {
    this.#nextRead ??= this.#lastRead.then(async () => {
      this.#nextRead = undefined;
      this.#reader.postMessage(this.#tables);
      const [table] = await once(this.#reader, "message");
      return inodesByPorts(String(table));
    });
    this.#lastRead = this.#nextRead;
    return this.#nextRead;
  }
}

function inodesByPorts(table: string): ReadonlyMap<string, string> {
  const inodes = new Map<string, string>();
  for (const line of table.split("\n")) {
    const [, local = "", remote = "", , , , , , , inode = "0"] = line.trim().split(/\s+/);
    // A closed socket has inode 0.
    if (inode !== "0") inodes.set(`${portOf(local)} ${hostOf(remote)}:${portOf(remote)}`, inode);
  }
  return inodes;
}

/** The table has the bytes of an address in the order of the machine. A mapped IPv4 address comes last. */
function hostOf(address: string): string {
  const [host = ""] = address.split(":");
  return new Uint8Array(Uint32Array.of(Number.parseInt(host.slice(-8), 16)).buffer).join(".");
}

function portOf(address: string): number {
  return Number.parseInt(address.slice(address.lastIndexOf(":") + 1), 16);
}

function holds(pid: number, socket: string): boolean {
  const folder = `/proc/${pid}/fd`;
  return namesIn(folder).some((name) => {
    try {
      return readlinkSync(`${folder}/${name}`) === socket;
    } catch {
      // The descriptor was closed after the folder was listed.
      return false;
    }
  });
}

function namesIn(folder: string): readonly string[] {
  try {
    return readdirSync(folder);
  } catch {
    // The process has ended.
    return [];
  }
}
