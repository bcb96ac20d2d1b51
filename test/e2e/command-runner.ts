// Runs short-lived commands in a reused process, because loading the program takes longer than most commands do.

import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";
import { PROJECT_ROOT } from "../support/source-files.js";
import type { Finished } from "../support/test-process.js";

const PROGRAM = fileURLToPath(new URL("command-runner.mjs", import.meta.url));

export class CommandRunner {
  /** Concurrent commands each use their own process. */
  readonly #idle: ChildProcess[] = [];

  async run(args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<Finished> {
    const child = this.#idle.pop() ?? startChild();
    const listening = new AbortController();
    const { signal } = listening;
    try {
      const finished = Promise.race([
        once(child, "message", { signal }).then(([message]: Finished[]) => message),
        once(child, "exit", { signal }).then(() => undefined),
      ]);
      child.send({ args, env });
      const result = await finished;
      if (result === undefined) throw new Error(`the process of ${args.join(" ")} exited during the command`);
      this.#idle.push(child);
      return result;
    } finally {
      listening.abort();
    }
  }

  /** Resolves with the exit statuses of the processes. They exit unless a command has left a handle open. */
  async end(): Promise<(number | null)[]> {
    const children = this.#idle.splice(0);
    return Promise.all(
      children.map(async (child) => {
        child.ref();
        const ended = once(child, "exit");
        child.disconnect();
        await ended;
        return child.exitCode;
      }),
    );
  }
}

/** The child exits when this process does. */
function startChild(): ChildProcess {
  const child = fork(PROGRAM, {
    cwd: PROJECT_ROOT,
    execArgv: [],
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });
  child.unref();
  return child;
}
