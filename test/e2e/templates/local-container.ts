// Runs a container's command as a process on the loopback. It gets ports and folders of its own, and looks up no real name.

import { rmSync, writeFileSync } from "node:fs";
import { get as getHttp } from "node:http";
import { get as getHttps } from "node:https";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { onTestFinished } from "vitest";
import { freePorts } from "../../support/ports.js";
import { PROJECT_ROOT } from "../../support/source-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { type Finished, TestProcess } from "../../support/test-process.js";
import type { Container } from "./containers.js";

const PORTS = ["3000", "7001", "8001"];
const FAKE_LOOKUPS = pathToFileURL(join(PROJECT_ROOT, "test/programs/jepsen/guest.mjs")).href;
/** Where the programs of the images are in this repository. */
const PROGRAMS: Readonly<Record<string, readonly string[]>> = {
  node: [],
  "raft-node": ["dist/cli/main.js"],
  "seats.mjs": ["examples/seats.mjs"],
  "/opt/placement-center/healthcheck.mjs": ["deploy/docker/healthcheck.mjs"],
};

interface Surroundings {
  /** For each host, the ports that stand for `PORTS`. */
  readonly ports: ReadonlyMap<string, readonly number[]>;
  readonly namesFile: string;
  /** The folder of each secret. */
  readonly secrets: Readonly<Record<string, string>>;
}

export class LocalContainer {
  readonly #volume = temporaryFolder();
  #process: TestProcess | undefined;

  private constructor(
    private readonly container: Container,
    private readonly surroundings: Surroundings,
  ) {}

  /** Starts containers that can reach each other by name. */
  static async startAll(
    containers: readonly Container[],
    secrets: Surroundings["secrets"],
  ): Promise<LocalContainer[]> {
    const ports = new Map<string, readonly number[]>();
    for (const { host } of containers) ports.set(host, await freePorts(PORTS.length));
    const namesFile = join(temporaryFolder(), "names.json");
    const names = containers.map(({ host }) => [host, { address: "127.0.0.1" }]);
    writeFileSync(namesFile, JSON.stringify(Object.fromEntries(names)));
    const all = containers.map((container) => new LocalContainer(container, { ports, namesFile, secrets }));
    for (const each of all) each.start();
    return all;
  }

  start(): void {
    this.#process = this.#launch(this.container.command);
  }

  async stop(): Promise<Finished | undefined> {
    return this.#process?.stop();
  }

  async loseVolume(): Promise<void> {
    await this.#process?.kill();
    rmSync(this.#volume, { recursive: true });
  }

  /** Runs another command in the container. */
  exec(...command: readonly string[]): Promise<Finished> {
    return this.#launch(command).finished;
  }

  /** @throws if the container has exited */
  async isReady(): Promise<boolean> {
    if (this.#process?.exit !== undefined)
      throw new Error(`${this.container.host} has exited:\n${this.#process.stdout}${this.#process.stderr}`);
    for (const probe of this.container.probes) {
      const isOk =
        typeof probe === "string"
          ? await responds(this.local(probe))
          : (await this.exec(...probe)).status === 0;
      if (!isOk) return false;
    }
    return true;
  }

  /** Replaces the addresses and paths that the container sees by those on this machine. */
  local(text: string): string {
    const { host: self, volume, secrets } = this.container;
    const portOf = (host: string, port: string): number => {
      const local = this.surroundings.ports.get(host)?.[PORTS.indexOf(port)];
      if (local === undefined) throw new Error(`no container listens at ${host}:${port}`);
      return local;
    };
    if (PORTS.includes(text)) return `${portOf(self, text)}`;
    let result = text
      .replaceAll("0.0.0.0", "127.0.0.1")
      .replaceAll(
        /(\w[\w.-]*):(\d+)/g,
        (_, host: string, port: string) => `${host}:${portOf(host === "127.0.0.1" ? self : host, port)}`,
      )
      .replace(volume, this.#volume);
    for (const [path, secret] of Object.entries(secrets))
      result = result.replace(path, this.surroundings.secrets[secret] ?? path);
    return result;
  }

  #launch(command: readonly string[]): TestProcess {
    const args = command.flatMap((word) => PROGRAMS[word] ?? this.local(word));
    // The compile cache is a folder of the image.
    const { NODE_COMPILE_CACHE: _, ...given } = this.container.env;
    const variables = Object.entries(given).map(([name, value]) => [name, this.local(value)]);
    const env = { ...Object.fromEntries(variables), JEPSEN_NAMES: this.surroundings.namesFile };
    const child = new TestProcess(process.execPath, ["--import", FAKE_LOOKUPS, ...args], {
      cwd: PROJECT_ROOT,
      env,
    });
    onTestFinished(() => child.kill());
    return child;
  }
}

/** Like the kubelet, this verifies no certificate. */
function responds(url: string): Promise<boolean> {
  const get = url.startsWith("https:") ? getHttps : getHttp;
  return new Promise((resolve) => {
    get(url, { rejectUnauthorized: false, agent: false }, (response) =>
      resolve(response.resume().statusCode === 200),
    ).on("error", () => resolve(false));
  });
}
