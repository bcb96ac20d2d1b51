// Runs one load on three new processes, and samples them once a second.

import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { buildShim, shimEnvironment } from "../../test/raft/storage/power-cut.js";
import type { BenchProcess } from "../bench-process.js";
import { folderBytes } from "../folder-size.js";
import { sleep } from "../node/cluster.js";
import { projectRoot } from "../placement/nodes.js";
import type { NodeSettings, Processes } from "../service/processes.js";
import type { NodeSample, SteadyCalls, SteadySettings } from "./child.js";
import type { SteadyLoad } from "./loads.js";

const SAMPLE_MS = 1_000;
const MAX_WARM_UP_SAMPLES = 60;
/** A follower that restarts is killed after this many samples. */
const SAMPLES_BEFORE_KILL = 2;

/** The figures of all nodes at one moment. */
export type Sample = readonly (NodeSample & { readonly diskBytes: number })[];

interface Member {
  readonly settings: NodeSettings;
  readonly process: BenchProcess<SteadyCalls>;
}

export class Run {
  #members: readonly Member[] = [];

  private constructor(
    private readonly processes: Processes,
    private readonly load: SteadyLoad,
    /** Holds the library that delays flushes, and the files that activate it. */
    private readonly dir: string,
    private readonly shim: string | undefined,
  ) {}

  /** Returns undefined if the load needs slow flushes, and this machine cannot delay them. */
  static async start(processes: Processes, load: SteadyLoad): Promise<Run | undefined> {
    const dir = await processes.folder();
    const isSlow = (load.flushMs ?? load.followerFlushMs) !== undefined;
    const shim = isSlow ? buildShim(dir, join(projectRoot(), "test/raft/storage/disk-shim.c")) : undefined;
    if (isSlow && shim === undefined) return undefined;
    const run = new Run(processes, load, dir, shim);
    run.#members = await Promise.all((await processes.planNodes()).map((each) => run.#startMember(each)));
    return run;
  }

  async measure(seconds: number): Promise<Sample[]> {
    const follower = await this.#startCallers();
    const { flushMs, followerPauseMs, followerDownMs } = this.load;
    for (const member of flushMs === undefined ? [follower] : this.#members)
      await writeFile(this.#slowDownFile(member.settings), "");
    await this.#warmUp();
    const samples: Sample[] = [];
    for (const endMs = performance.now() + 1_000 * seconds; performance.now() < endMs;) {
      if (followerPauseMs !== undefined && samples.length % 2 === 1) await pause(follower, followerPauseMs);
      if (followerDownMs !== undefined && samples.length === SAMPLES_BEFORE_KILL)
        await this.#restart(follower, followerDownMs);
      samples.push(await this.#nextSample());
    }
    return samples;
  }

  /** Every log grows until its first compaction. */
  async #warmUp(): Promise<void> {
    for (let taken = 0; taken < MAX_WARM_UP_SAMPLES; taken += 1) {
      if ((await this.#nextSample()).every(({ compactions }) => compactions > 0)) return;
    }
  }

  async #nextSample(): Promise<Sample> {
    await sleep(SAMPLE_MS);
    return Promise.all(this.#members.map(sampleOf));
  }

  /** The callers run beside the leaders. Returns a node that leads the fewest groups. */
  async #startCallers(): Promise<Member> {
    const led = await Promise.all(this.#members.map(({ process }) => process.call("led", {})));
    const groups = led.reduce((sum, count) => sum + count);
    const follower = this.#members[led.indexOf(Math.min(...led))];
    if (groups === 0 || follower === undefined) throw new Error("the leader changed before the load began");
    for (const [at, { process }] of this.#members.entries())
      await process.call("startCallers", {
        count: Math.round((this.load.callers * (led[at] ?? 0)) / groups),
      });
    return follower;
  }

  async #startMember(settings: NodeSettings): Promise<Member> {
    const { load, shim } = this;
    const delay = {
      SHIM_SLOW_MS: `${load.flushMs ?? load.followerFlushMs}`,
      SHIM_ARM: this.#slowDownFile(settings),
    };
    const launch = shim === undefined ? {} : { env: shimEnvironment(shim, settings.node.dataDir, delay) };
    const own: SteadySettings = { ...settings, load };
    return { settings, process: await this.processes.child<SteadyCalls>("runSteadyNode", own, launch) };
  }

  async #restart(member: Member, downMs: number): Promise<void> {
    await member.process.kill();
    await sleep(downMs);
    const restarted = await this.#startMember(member.settings);
    this.#members = this.#members.map((each) => (each === member ? restarted : each));
  }

  /** The node's flushes are slow once this file exists. */
  #slowDownFile({ id }: NodeSettings): string {
    return join(this.dir, `slow-${id}`);
  }
}

async function pause({ process }: Member, pauseMs: number): Promise<void> {
  process.signal("SIGSTOP");
  await sleep(pauseMs);
  process.signal("SIGCONT");
}

async function sampleOf({ process, settings }: Member): Promise<Sample[number]> {
  return { ...(await process.call("sample", {})), diskBytes: folderBytes(settings.node.dataDir) };
}
