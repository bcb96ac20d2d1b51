import { execFileSync } from "node:child_process";
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { shimEnvironment } from "../../raft/storage/power-cut.js";
import { TestProcess } from "../../support/test-process.js";
import { POOL_THREADS } from "./guest.mjs";

export interface MemberOptions {
  readonly id: number;
  /** The path of the built command. */
  readonly main: string;
  /** Whether the node runs database-node.mjs instead of that command. */
  readonly isDatabase: boolean;
  readonly dir: string;
  readonly args: readonly string[];
  readonly listenPort: number;
  readonly httpPort: number;
  /** The host of both ports. Default: the loopback. */
  readonly host?: string;
  /** `host:port` of its proxy, if it has one. */
  readonly address: string;
  readonly namesFile: string;
  /** The compiled disk-shim.c. Without it, the disk cannot hang. */
  readonly shim: string | undefined;
  /** Limits the faults of the disk to this subfolder. */
  readonly faultyPath?: string | undefined;
  /** Returns a command that runs the node's command, as `nsenter` does. */
  readonly wrapper?: () => readonly string[];
}

export type MemberState = "down" | "up" | "frozen";

const STOP_MS = 15_000;
/** The time that the manual asks supervisors to allow for a stop. */
const MAX_STOP_MS = 35_000;
const REMOVED = /was removed .* must not start again/;
const DISK_FULL = /a write failed/;
const FILE_BLOCK_BYTES = 512;
const SLOW_FLUSH_MS = 200;

export class Member {
  readonly id: number;
  readonly address: string;
  readonly host: string;
  readonly listenPort: number;
  readonly httpPort: number;
  state: MemberState = "down";
  /** Set by the node's first IPC message. Until then, the node is starting or has exited. */
  isListening = false;
  readonly #options: MemberOptions;
  #process: TestProcess | undefined;
  /** How often the process ended unexpectedly. */
  unforeseenEnds = 0;
  #isEndForeseen = false;
  #isLeaving = false;

  constructor(options: MemberOptions) {
    this.id = options.id;
    this.address = options.address;
    this.host = options.host ?? "127.0.0.1";
    this.listenPort = options.listenPort;
    this.httpPort = options.httpPort;
    this.#options = options;
  }

  get pid(): number | undefined {
    return this.state === "down" ? undefined : this.#process?.child.pid;
  }

  get logFile(): string {
    return `${this.#options.dir}.log`;
  }

  get httpUrl(): string {
    return `http://${this.host}:${this.httpPort}`;
  }

  get #pipe(): string {
    return `${this.#options.dir}.pipe`;
  }

  get #holdFile(): string {
    return `${this.#options.dir}.hold`;
  }

  get #slowFile(): string {
    return `${this.#options.dir}.slow`;
  }

  /** With `freeBytes`, no file may exceed the largest existing one by more than that many bytes, which simulates a nearly full disk. */
  start(freeBytes?: number): void {
    if (this.state !== "down") return;
    const { dir, main, isDatabase, args, namesFile, shim, faultyPath = "", wrapper } = this.#options;
    mkdirSync(dir, { recursive: true });
    rmSync(this.#pipe, { force: true });
    execFileSync("mkfifo", [this.#pipe]);
    const folder = join(main, "../../../test/programs/jepsen");
    const guest = pathToFileURL(join(folder, "guest.mjs"));
    const script = isDatabase ? [join(folder, "database-node.mjs")] : [main, "start"];
    const command = [...(wrapper?.() ?? []), process.execPath, `--import=${guest}`, ...script, ...args];
    // SIGXFSZ is ignored, so the limit causes a write error like a full disk instead of killing the process.
    const limited = [
      "sh",
      "-c",
      `trap '' XFSZ; ulimit -f "$0"; exec "$@"`,
      String(Math.ceil((largestFile([dir, this.logFile]) + (freeBytes ?? 0)) / FILE_BLOCK_BYTES)),
      ...command,
    ];
    const [program = "", ...rest] = freeBytes === undefined ? command : limited;
    const diskFaults = {
      SHIM_HOLD: this.#holdFile,
      SHIM_ARM: this.#slowFile,
      SHIM_SLOW_MS: `${SLOW_FLUSH_MS}`,
    };
    const logBytes = statSync(this.logFile, { throwIfNoEntry: false })?.size ?? 0;
    this.#process = new TestProcess(program, rest, {
      logFile: this.logFile,
      ipc: true,
      env: {
        ...(shim !== undefined && shimEnvironment(shim, join(dir, faultyPath), diskFaults)),
        JEPSEN_NAMES: namesFile,
        JEPSEN_PIPE: this.#pipe,
        UV_THREADPOOL_SIZE: String(POOL_THREADS),
      },
    });
    const { child } = this.#process;
    this.state = "up";
    this.isListening = false;
    this.#isEndForeseen = false;
    child.on("message", () => {
      this.isListening = true;
    });
    child.once("exit", (status) => {
      const isExplained = (): boolean => {
        const output = readFileSync(this.logFile).subarray(logBytes).toString();
        return (
          (this.#isLeaving && REMOVED.test(output)) || (freeBytes !== undefined && DISK_FULL.test(output))
        );
      };
      if (!this.#isEndForeseen && !(status === 1 && isExplained())) this.unforeseenEnds += 1;
      this.state = "down";
    });
  }

  /** Simulates a power loss, except that the kernel's page cache survives. */
  async kill(): Promise<void> {
    await this.#end("SIGKILL");
  }

  /** Stops the node cleanly, and kills it if that takes too long. */
  async stop(limitMs = STOP_MS): Promise<void> {
    const late = setTimeout(() => this.#process?.signal("SIGKILL"), limitMs);
    await this.#end("SIGTERM");
    clearTimeout(late);
  }

  /** Stops a node whose disk works. If it has finished its start, it must exit in time, and with 0. */
  async requireCleanStop(): Promise<void> {
    const hasStarted = this.state === "up" && this.isListening;
    await this.stop(MAX_STOP_MS);
    // A node that is leaving may have been dismissed meanwhile.
    if (hasStarted && !this.#isLeaving && this.#process?.exit !== 0) this.unforeseenEnds += 1;
  }

  freeze(): void {
    if (this.state !== "up") return;
    this.#process?.signal("SIGSTOP");
    this.state = "frozen";
  }

  resume(): void {
    if (this.state !== "frozen") return;
    this.#process?.signal("SIGCONT");
    this.state = "up";
  }

  /** Blocks every flush in the node's folder until `releaseDisk`. */
  holdDisk(): void {
    writeFileSync(this.#holdFile, "");
  }

  /** Delays every flush in the node's folder until `releaseDisk`. */
  slowDisk(): void {
    writeFileSync(this.#slowFile, "");
  }

  releaseDisk(): void {
    for (const file of [this.#holdFile, this.#slowFile]) rmSync(file, { force: true });
  }

  async isReady(signal: AbortSignal | null = null): Promise<boolean> {
    const response = await fetch(`${this.httpUrl}/readyz`, { signal });
    await response.text();
    return response.ok;
  }

  /** Blocks all threads of the node's pool. Returns a function that releases them. */
  occupyPool(): () => void {
    const { pid } = this;
    // The signal would end a process that has not installed its handler yet.
    if (pid === undefined || !this.isListening) return () => {};
    this.#process?.signal("SIGUSR2");
    return () => {
      if (this.pid === pid) writeFileSync(this.#pipe, Buffer.alloc(POOL_THREADS), { flag: "r+" });
    };
  }

  /** Allows the node to refuse a start from now on, as a removed one does. */
  expectItsEnd(): void {
    this.#isLeaving = true;
  }

  /** Deletes the data of a member that has left permanently. */
  removeFolder(): void {
    rmSync(this.#options.dir, { recursive: true, force: true, maxRetries: 10 });
  }

  async #end(signal: "SIGKILL" | "SIGTERM"): Promise<void> {
    if (this.state === "down") return;
    this.#isEndForeseen = true;
    if (signal === "SIGTERM") this.resume();
    await this.#process?.stop(signal);
  }
}

function largestFile(paths: readonly string[]): number {
  const sizes = paths.map((path) => {
    const stat = statSync(path, { throwIfNoEntry: false });
    if (stat === undefined) return 0;
    return stat.isDirectory() ? largestFile(readdirSync(path).map((name) => join(path, name))) : stat.size;
  });
  return Math.max(0, ...sizes);
}
