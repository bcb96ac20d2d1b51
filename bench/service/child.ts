// A process of the placement center with an embedded node.

import { setTimeout as sleep } from "node:timers/promises";
import { embedRaftNode, RaftNodeError } from "../../src/index.js";
import { ownSettings, serveCalls } from "../bench-process.js";
import { median } from "../report.js";
import { durationOf, inParallel, type LoadCalls, runLoad } from "./load.js";
import { countLed, RELEASES } from "./machines.js";
import { randomBelow } from "./model.js";
import { type MachineSettings, PATIENT } from "./processes.js";
import { probeTurns, type Turns } from "./turn-probe.js";

const CHANGES_PER_FEED = 20;
const WRITE_PAUSE_MS = 30;
const STEP_LIMIT_MS = 600_000;

export interface Observation extends Turns {
  readonly elections: number;
  readonly slowestWriteMs: number;
}

type Call<Args = object, Response = void> = { args: Args; response: Response };

export type NodeCalls = LoadCalls & {
  readonly isLeader: Call<object, boolean>;
  readonly fill: Call<{ topics: number }>;
  /** Waits until the node has applied all commands, and has finished any snapshot that they have made due. */
  readonly settle: Call;
  /** Measures the turns, and changes partitions of these topics meanwhile. */
  readonly observe: Call<{ topics: number }>;
  readonly endObservation: Call<object, Observation>;
  readonly snapshot: Call;
  readonly heapOfSnapshot: Call<object, { stateBytes: number; extraBytes: number }>;
  readonly restore: Call;
  readonly feeds: Call<{ feeds: number }>;
  readonly close: Call;
  /** Starts the second release, and observes its migration. Responds with the duration. */
  readonly migrate: Call<{ topics: number }, number>;
  readonly scan: Call<object, { queryMs: number; readMs: number }>;
};

function liveBytes(): number {
  globalThis.gc?.();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

export async function runServiceNode(): Promise<void> {
  const { kind, node: options } = ownSettings<MachineSettings>();
  const open = (release: "first" | "second") =>
    embedRaftNode({ ...options, machine: RELEASES[kind][release] });
  let replica = await open("first");
  const emptyBytes = liveBytes();
  let endObservation: () => Promise<Observation>;

  /** Without a new command, the node could reuse its last snapshot. */
  const write = async (): Promise<void> => {
    await replica.commands.nextId(0, PATIENT);
    await replica.read(() => {}, PATIENT);
  };
  const snapshot = async (): Promise<void> => {
    await write();
    await replica.node.takeSnapshot(PATIENT);
  };

  function observe(topics: number): void {
    const { term } = replica.node;
    const endProbe = probeTurns();
    const endWrites = repeat(WRITE_PAUSE_MS, () =>
      durationOf(() => replica.commands.changePartition(randomBelow(topics), PATIENT).catch(ignoreTimeout)),
    );
    endObservation = async () => ({
      slowestWriteMs: await endWrites(),
      ...(await endProbe()),
      elections: Number(replica.node.term - term),
    });
  }

  serveCalls<NodeCalls>({
    load(load) {
      const operations = { ...replica.commands, ...replica.queries };
      return runLoad((operation, argument) => operations[operation](argument, PATIENT), options.id, load);
    },
    isLeader: () => replica.read(() => replica.node.isLeader, PATIENT),
    fill: ({ topics }) =>
      inParallel(64, Array(topics).keys(), (topic) => replica.commands.fill(topic, PATIENT)),
    settle: () => (kind === "memory" ? snapshot() : replica.read(() => {}, PATIENT)),
    observe: async ({ topics }) => observe(topics),
    endObservation: () => endObservation(),
    snapshot,
    async heapOfSnapshot() {
      await write();
      // The buffers that a collection has found dead are counted until the next one.
      globalThis.gc?.();
      const before = liveBytes();
      const taken = replica.node.takeSnapshot(PATIENT).then(() => true);
      let most = before;
      // The pauses grow, so that both short and long snapshots get several samples.
      for (let pauseMs = 1; !(await Promise.race([taken, sleep(pauseMs, false)])); pauseMs *= 2)
        most = Math.max(most, liveBytes());
      return { stateBytes: before - emptyBytes, extraBytes: most - before };
    },
    async restore() {
      const events = replica.node.events("snapshot", { signal: AbortSignal.timeout(STEP_LIMIT_MS) });
      await replica.node.requestSnapshot();
      for await (const event of events)
        if (event.kind === "installed") return replica.read(() => {}, PATIENT);
      throw new Error("no snapshot arrived");
    },
    async feeds({ feeds }) {
      const after = replica.node.applied;
      const announce = () =>
        inParallel(8, Array(CHANGES_PER_FEED / 2).keys(), () => replica.commands.announce(0, PATIENT));
      const follow = async (): Promise<void> => {
        let seen = 0;
        for await (const { command } of replica.changes({ after }))
          if (command === "announce" && ++seen === CHANGES_PER_FEED) return;
      };
      // Half of the changes are a backlog, and the others arrive while the feeds run.
      await announce();
      await Promise.all([...Array.from({ length: feeds }, follow), announce()]);
    },
    close: () => replica.close(),
    async migrate({ topics }) {
      replica = await open("second");
      await replica.node.leaderKnown(PATIENT);
      observe(topics);
      const signal = AbortSignal.timeout(STEP_LIMIT_MS);
      return durationOf(async () => {
        while (replica.stateMachine.commandFormats?.allowed !== 2)
          await sleep(WRITE_PAUSE_MS, undefined, { signal });
      });
    },
    async scan() {
      const local = { ...PATIENT, consistency: "serializable" } as const;
      const queries: number[] = [];
      const reads: number[] = [];
      for (let round = 0; round < 5; round += 1) {
        reads.push(await durationOf(() => replica.read(({ state }) => countLed(state, round), local)));
      }
      // The queries come last, so that their proxies do not slow the shared loop down for the reads.
      for (let round = 0; round < 5; round += 1)
        queries.push(await durationOf(() => replica.queries.countLed(round, local)));
      return { queryMs: median(queries), readMs: median(reads) };
    },
  });
}

/** Takes samples until the returned function is called, which resolves with the largest. */
function repeat(pauseMs: number, sample: () => Promise<number>): () => Promise<number> {
  let isRunning = true;
  const largest = (async () => {
    let most = 0;
    for (; isRunning; await sleep(pauseMs)) most = Math.max(most, await sample());
    return most;
  })();
  return () => {
    isRunning = false;
    return largest;
  };
}

/** A long migration can outlast the deadline of a write, which then shows as its duration. */
function ignoreTimeout(error: unknown): void {
  if (!(error instanceof RaftNodeError && ["proposalDropped", "deadlineExceeded"].includes(error.code)))
    throw error;
}
