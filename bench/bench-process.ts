// A child process that runs this bundle or another program, and serves a benchmark's calls over IPC.

import { type ChildProcess, spawn } from "node:child_process";

/** The calls that a process serves, by name. */
export type CallMap = Readonly<Record<string, { readonly args: object; readonly response: unknown }>>;

/** Startup settings, passed as JSON in an environment variable. */
export interface ProcessSettings {
  readonly id: number;
  readonly port: number;
}

export type Handlers<Calls extends CallMap> = {
  readonly [Name in keyof Calls]: (args: Calls[Name]["args"]) => Promise<Calls[Name]["response"]>;
};

interface Call {
  readonly callId: number;
  readonly name: string;
  readonly args: object;
}

type CallResponse =
  | { readonly callId: number; readonly response: unknown }
  | { readonly callId: number; readonly error: string };

/** A program in another language that serves calls as `serveCalls` does. */
export interface Program {
  readonly file: string;
  readonly args: readonly string[];
  readonly cwd: string;
}

export interface Launch {
  /** A command that replaces itself with the process, as `unshare` does. */
  readonly wrapper?: readonly string[];
  /** Makes the process the leader of a new process group. */
  readonly detached?: boolean;
  /** Default: the environment of this process. */
  readonly env?: NodeJS.ProcessEnv;
}

const SETTINGS_VARIABLE = "RAFT_NODE_BENCH_NODE";
const READY = "ready";

/** The settings that this process was started with. */
export function ownSettings<Settings>(): Settings {
  return JSON.parse(process.env[SETTINGS_VARIABLE] ?? "{}");
}

/** Serves calls until the process is killed or its parent disconnects. */
export function serveCalls<Calls extends CallMap>(handlers: Handlers<Calls>): void {
  const respond = async ({ callId, name, args }: Call): Promise<CallResponse> => {
    try {
      const handler = handlers[name];
      if (handler === undefined) throw new Error(`unknown call ${name}`);
      return { callId, response: await handler(args) };
    } catch (error) {
      return { callId, error: String(error) };
    }
  };
  process.on("disconnect", () => process.exit(0));
  process.on("message", (call: Call) => {
    void respond(call).then((message) => process.send?.(message));
  });
  process.send?.(READY);
}

function exportOfBundle(name: string): Program {
  const source = `const { ${name} } = await import(${JSON.stringify(import.meta.url)}); await ${name}();`;
  const args = ["--expose-gc", "--input-type=module", "--eval", source];
  return { file: process.execPath, args, cwd: process.cwd() };
}

export class BenchProcess<Calls extends CallMap> {
  readonly #process: ChildProcess;
  readonly #pending = new Map<
    number,
    { resolve: (response: CallResponse) => void; reject: (error: Error) => void }
  >();
  #calls = 0;

  private constructor(
    readonly id: number,
    readonly address: string,
    readonly settings: ProcessSettings,
    process: ChildProcess,
  ) {
    this.#process = process;
    process.on("message", (message: CallResponse) => {
      this.#pending.get(message.callId)?.resolve(message);
      this.#pending.delete(message.callId);
    });
    process.once("exit", () => {
      for (const { reject } of this.#pending.values()) reject(new Error(`node ${id} has exited`));
      this.#pending.clear();
    });
  }

  /** @param run the name of the bundle's export that the process runs, or another program */
  static async start<Calls extends CallMap>(
    run: string | Program,
    settings: ProcessSettings,
    { wrapper = [], detached = false, env = process.env }: Launch = {},
  ): Promise<BenchProcess<Calls>> {
    const program = typeof run === "string" ? exportOfBundle(run) : run;
    const [file = "", ...args] = [...wrapper, program.file, ...program.args];
    const child = spawn(file, args, {
      cwd: program.cwd,
      detached,
      env: { ...env, [SETTINGS_VARIABLE]: JSON.stringify(settings) },
      stdio: ["ignore", "inherit", "inherit", "ipc"],
    });
    await new Promise<void>((resolve, reject) => {
      child.once("message", (message) =>
        message === READY ? resolve() : reject(new Error(String(message))),
      );
      child.once("exit", (code) => reject(new Error(`node ${settings.id} ended with ${code}`)));
      child.once("error", reject);
    });
    return new BenchProcess<Calls>(settings.id, `127.0.0.1:${settings.port}`, settings, child);
  }

  get pid(): number | undefined {
    return this.#process.pid;
  }

  async call<Name extends keyof Calls>(
    name: Name,
    args: Calls[Name]["args"],
  ): Promise<Calls[Name]["response"]> {
    this.#calls += 1;
    const callId = this.#calls;
    const message = await new Promise<CallResponse>((resolve, reject) => {
      this.#pending.set(callId, { resolve, reject });
      this.#process.send({ callId, name, args });
    });
    if ("error" in message) throw new Error(`node ${this.id}, ${String(name)}: ${message.error}`);
    return message.response;
  }

  signal(signal: NodeJS.Signals): void {
    this.#process.kill(signal);
  }

  async kill(): Promise<void> {
    if (this.#process.exitCode !== null || this.#process.signalCode !== null) return;
    const exited = new Promise((resolve) => this.#process.once("exit", resolve));
    this.#process.kill("SIGKILL");
    await exited;
  }
}
