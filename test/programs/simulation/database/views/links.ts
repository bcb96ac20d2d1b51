// What lies between the nodes and the copies: links that delay updates, and a client that moves from node to node.

import type { ViewSource } from "../../../../../src/database/protocol/views/live-view.js";
import { localSource } from "../../../../../src/database/replica/local-views.js";
import { ViewStreams } from "../../../../../src/database/replica/view-streams.js";
import type { ViewReader } from "../../../../../src/database/views/view-reader.js";
import type { MachineDriver } from "../../../../../src/testing/cluster/machine-driver.js";
import { portOf, type TestReplica } from "../../../../../src/testing/cluster/test-replica.js";
import type { Random } from "../../../../../src/testing/time/random.js";
import { abortedWith } from "../../../../../src/util/aborted-with.js";
import { delay } from "../../../../../src/util/delay.js";
import { Violated } from "../history.js";
import type { ObservedWorld } from "../observed-world.js";
import { ignoreOutage } from "../outages.js";
import type { Selected } from "./model.js";
import { Rounds } from "./rounds.js";

const MAX_DELAYS_MS = [1, 60, 600];
const MAX_STREAM_MS = 8_000;
const DEADLINE_MS = 2_500;

export class Links {
  /** Without faults, links neither delay nor break. */
  isCalm = false;
  /** The streams that each running node serves to clients. */
  readonly #servers = new Set<ViewStreams>();

  /** @param onUpdate is called whenever a copy may have changed */
  constructor(
    private readonly world: ObservedWorld,
    private readonly random: Random,
    private readonly violations: Violated[],
    private readonly onUpdate: () => void,
  ) {}

  /** Returns a driver whose nodes send all updates over links. */
  wrap(driver: MachineDriver<TestReplica>): MachineDriver<TestReplica> {
    return {
      ...driver,
      open: async (context) => {
        const replica = await driver.open(context);
        const connect: typeof replica.connect = (process, raft) => {
          const node = replica.connect(process, raft);
          const { views } = node.machine;
          if (views === undefined) throw new TypeError("the release has no views");
          const open = views.open.bind(views);
          views.open = (...args) => this.#delayed(open(...args), node);
          views.onLoad = (cause) => this.world.count(`view load after ${cause}`);
          const server = new ViewStreams(views, node.machine, portOf(process, raft));
          this.#servers.add(server);
          server.stopped.addEventListener("abort", () => this.#servers.delete(server));
          return node;
        };
        return { ...replica, connect };
      },
    };
  }

  /** Takes each stream from a random node. A local view ends with its node, so its copy could never go back. */
  roamingSource({ input }: Selected): ViewSource {
    const { world, random } = this;
    let current: ViewSource | undefined;
    let lastServer: ViewStreams | undefined;
    return {
      clock: world.clock,
      deadlineMs: DEADLINE_MS,
      stopped: new AbortController().signal,
      problem: undefined,
      random: () => random.float(),
      warn: (message) => world.note("a client", message),
      follow: async (receive, signal, deadlineMs) => {
        if (this.#servers.size === 0) return;
        const server = random.pick([...this.#servers]);
        const stream = abortedWith(signal, server.stopped);
        world.clock.after(random.between(0, MAX_STREAM_MS), () => this.isCalm || stream.abort());
        const observed: typeof receive = (update) => {
          if (update.isComplete && (lastServer ?? server) !== server) world.count("view moved");
          if (update.isComplete) lastServer = server;
          receive(update);
        };
        current = localSource(server, server.select("selected", input));
        await current.follow(observed, stream.signal, deadlineMs).catch(ignoreOutage);
        stream.abort();
      },
      sync: async (options) => current?.sync(options).catch(ignoreOutage),
    };
  }

  /** In a test cluster, a load would otherwise take no time, and meet no write. */
  #delayed(reader: ViewReader, { machine }: TestReplica): ViewReader {
    const { world, random } = this;
    const next = reader.next.bind(reader);
    const maxDelayMs = random.pick(MAX_DELAYS_MS);
    const rounds = new Rounds();
    let isLoading = false;
    reader.next = async () => {
      this.onUpdate();
      const { appliedIndex } = machine;
      const update = await next();
      if (update === undefined) return undefined;
      const problem = rounds.problemOf(update, appliedIndex);
      if (problem !== undefined)
        this.violations.push(new Violated("a copy lags by two rounds at most", problem));
      const { reset, rows, isComplete } = update;
      isLoading = (isLoading || reset) && !isComplete;
      if (isLoading && rows.some(({ decoded }) => decoded.deleted))
        world.count("view deletion between slices");
      if (!isLoading && !isComplete) world.count("view change in several updates");
      if (!this.isCalm) await delay(world.clock, random.skewed(0, maxDelayMs));
      return update;
    };
    return reader;
  }
}
