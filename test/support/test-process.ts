// Launches a program for a test or a search, collects its output, and ends it. The searches run without Vitest, so the caller
// arranges the cleanup.

import { type ChildProcess, type SpawnOptions, spawn } from "node:child_process";
import { EventEmitter, once } from "node:events";
import { closeSync, openSync } from "node:fs";

const WAIT_MS = 90_000;

export interface Finished {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** `env` is added to this process's environment. The signals of a `detached` process go to its whole process group. */
export interface LaunchOptions extends Pick<SpawnOptions, "cwd" | "env" | "detached" | "timeout"> {
  /** The output is appended to this file instead of being collected. */
  readonly logFile?: string;
  /** Opens the IPC channel on which a node reports that it listens. */
  readonly ipc?: boolean;
  /** Opens `child.stdin`. */
  readonly stdin?: boolean;
}

export class TestProcess {
  readonly child: ChildProcess;
  /** Resolves once the process has exited and its output has ended. */
  readonly finished: Promise<Finished>;
  stdout = "";
  stderr = "";
  readonly #changes = new EventEmitter();
  readonly #isGroup: boolean;
  #isFinished = false;

  constructor(
    program: string,
    args: readonly string[],
    { logFile, ipc, stdin, env, ...options }: LaunchOptions = {},
  ) {
    const output = logFile === undefined ? "pipe" : openSync(logFile, "a");
    this.#isGroup = options.detached === true;
    this.child = spawn(program, args, {
      ...options,
      env: { ...process.env, ...env },
      stdio: [stdin === true ? "pipe" : "ignore", output, output, ipc === true ? "ipc" : "ignore"],
      killSignal: "SIGKILL",
    });
    if (output !== "pipe") closeSync(output);
    for (const stream of ["stdout", "stderr"] as const) {
      this.child[stream]?.setEncoding("utf8").on("data", (text: string) => {
        this[stream] += text;
        this.#changes.emit("change");
      });
    }
    this.finished = new Promise((resolve) => {
      this.child.once("close", (status) => {
        this.#isFinished = true;
        resolve({ status, stdout: this.stdout, stderr: this.stderr });
        this.#changes.emit("change");
      });
    });
  }

  /** The signal or status that ended the process, or undefined while it runs. */
  get exit(): NodeJS.Signals | number | undefined {
    return this.child.signalCode ?? this.child.exitCode ?? undefined;
  }

  /** Resolves with the match once it appears on standard output or standard error. */
  async says(pattern: RegExp, timeoutMs = WAIT_MS): Promise<RegExpExecArray> {
    const signal = AbortSignal.timeout(timeoutMs);
    for (;;) {
      const found = pattern.exec(this.stdout) ?? pattern.exec(this.stderr);
      if (found !== null) return found;
      if (signal.aborted || this.#isFinished) {
        throw new Error(`the output never matched ${pattern}:\n${this.stdout}\n${this.stderr}`);
      }
      await once(this.#changes, "change", { signal }).catch(() => {});
    }
  }

  signal(signal: NodeJS.Signals): void {
    const { pid } = this.child;
    try {
      if (this.#isGroup && pid !== undefined) process.kill(-pid, signal);
      else this.child.kill(signal);
    } catch {
      // The process group is already empty.
    }
  }

  stop(signal: NodeJS.Signals = "SIGTERM"): Promise<Finished> {
    this.signal(signal);
    return this.finished;
  }

  /** Kills the process without waiting for its children, which may still hold its output open. */
  async kill(): Promise<void> {
    this.signal("SIGKILL");
    this.child.stdout?.destroy();
    this.child.stderr?.destroy();
    await this.finished;
  }
}
