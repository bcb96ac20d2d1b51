// A cluster of many groups grows from three processes to five, loses one, replaces it, and shrinks to three, under writes. Each
// step is one command. The benchmark and an end-to-end test both run it, against the built package.

import { type ChildProcess, execFile, fork } from "node:child_process";
import { once } from "node:events";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

export interface ScenarioOptions {
  /** The root of a built checkout. */
  readonly root: string;
  readonly folder: string;
  /** Six free addresses. */
  readonly addresses: readonly string[];
  readonly groups: number;
  readonly parallel: number;
  readonly onStep?: (step: StepResult) => void;
}

export interface StepResult {
  readonly name: string;
  readonly seconds: number;
  /** The number of replicas on each running process afterwards, by process id. */
  readonly replicas: Readonly<Record<number, number>>;
  /** The latencies of the writes that were acknowledged during the step. */
  readonly writesMs: readonly number[];
}

export interface ScenarioResult {
  readonly steps: readonly StepResult[];
  readonly acknowledged: number;
  /** The acknowledged writes that a final replica lacks. */
  readonly lost: readonly string[];
}

interface Write {
  readonly group: number;
  readonly word: string;
  readonly ms: number;
}

interface Responses {
  create: null;
  write: null;
  stopWriting: null;
  replicas: number;
  read: Readonly<Record<number, readonly string[] | undefined>>;
}

/** @throws Error if a command fails or a process ends by itself */
export async function runScenario(options: ScenarioOptions): Promise<ScenarioResult> {
  const { root, folder, addresses, groups, parallel, onStep } = options;
  const hosts = new Map<number, Host>();
  const writes: Write[] = [];
  const steps: StepResult[] = [];
  const addressOf = (id: number): string => addresses[id - 1] ?? "";
  const start = async (id: number): Promise<Host> => {
    const peers = id > 3 ? [] : [1, 2, 3].map((peer) => ({ id: peer, address: addressOf(peer) }));
    const settings = { id, peers, groups, listen: addressOf(id), dataDir: join(folder, `${id}`) };
    const host = new Host(root, settings, writes);
    hosts.set(id, host);
    await host.started;
    return host;
  };
  const destroy = async (id: number): Promise<void> => {
    await hosts.get(id)?.kill();
    hosts.delete(id);
    await rm(join(folder, `${id}`), { recursive: true, force: true });
  };
  const requestAll = <Name extends keyof Responses>(name: Name): Promise<[number, Responses[Name]][]> =>
    Promise.all(
      [...hosts].map(
        async ([id, host]): Promise<[number, Responses[Name]]> => [id, await host.request(name)],
      ),
    );
  const command = (line: string): Promise<unknown> =>
    promisify(execFile)(process.execPath, [
      join(root, "dist/cli/main.js"),
      ...line.split(" "),
      "--endpoints",
      addressOf(1),
    ]);
  const step = async (name: string, work: () => Promise<unknown>): Promise<void> => {
    const startedMs = performance.now();
    const before = writes.length;
    await work();
    const seconds = (performance.now() - startedMs) / 1_000;
    const replicas = Object.fromEntries(await requestAll("replicas"));
    const result = { name, seconds, replicas, writesMs: writes.slice(before).map(({ ms }) => ms) };
    steps.push(result);
    onStep?.(result);
  };
  const move = (name: string, line: string): Promise<void> =>
    step(name, () => command(`${line} --parallel ${parallel}`));

  try {
    const [first] = await Promise.all([start(1), start(2), start(3)]);
    await step("create", () => first.request("create").then(() => command("doctor --wait-ms 120000")));
    await Promise.all([start(4), start(5)]);
    await requestAll("write");
    await step("add", async () => {
      for (const id of [4, 5]) await command(`member add ${id} ${addressOf(id)}`);
    });
    await move("rebalance", "member rebalance");
    await destroy(2);
    await (await start(6)).request("write");
    await move("replace", `member replace 2 --with 6=${addressOf(6)}`);
    for (const id of [3, 4]) {
      await move(`remove-${id}`, `member remove ${id}`);
      await destroy(id);
    }
    await requestAll("stopWriting");
    await command("doctor --wait-ms 120000");
    const lost = (await requestAll("read")).flatMap(([id, words]) =>
      writes
        .filter(({ group, word }) => words[group]?.includes(word) !== true)
        .map(({ group, word }) => `${word} in group ${group} on process ${id}`),
    );
    return { steps, acknowledged: writes.length, lost };
  } finally {
    await Promise.all([...hosts.values()].map((host) => host.kill()));
  }
}

/** A child process that handles one request at a time. */
class Host {
  readonly started: Promise<unknown>;
  readonly #child: ChildProcess;
  readonly #exited: Promise<unknown>;

  constructor(root: string, settings: object, writes: Write[]) {
    const child = fork(join(root, "bench/resize/host.mjs"), [JSON.stringify(settings)], {
      execArgv: [],
    });
    child.on("message", (message: Write | { readonly response: unknown }) => {
      if ("response" in message) child.emit("response", message.response);
      else writes.push(message);
    });
    this.#child = child;
    this.#exited = once(child, "exit");
    this.started = this.#response();
  }

  request<Name extends keyof Responses>(name: Name): Promise<Responses[Name]> {
    this.#child.send(name, () => {});
    return this.#response();
  }

  async kill(): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.#exited;
  }

  async #response<T>(): Promise<T> {
    const ended = this.#exited.then(() =>
      Promise.reject(new Error("a process of the scenario exited unexpectedly")),
    );
    const [response] = await Promise.race([once(this.#child, "response"), ended]);
    return response;
  }
}
