// A cluster of real nodes, each with its own name, proxy, ports and folder. Members can join and leave.

import { join } from "node:path";
import { readLocalToken } from "../../../src/server/security/local-token.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import type { Random } from "../../../src/testing/time/random.js";
import { buildShim } from "../../raft/storage/power-cut.js";
import { freePorts } from "../../support/ports.js";
import { words } from "../../support/words.js";
import { fakeLookups } from "./guest.mjs";
import { Links, type Party } from "./links.js";
import { Member } from "./member.js";
import { Names } from "./names.js";
import { type Endpoint, SocketOwners } from "./socket-owner.js";

export const CLUSTER_ID = "jepsen";
const LISTEN_MS = 30_000;
/** Low enough for followers to need snapshots after a few seconds of absence. */
const COMPACT_AFTER_ENTRIES = 400;
const COMPACT_KEEP_ENTRIES = 50;

export interface ClusterOptions {
  /** The path of the built command. */
  readonly main: string;
  readonly isDatabase: boolean;
  readonly dir: string;
  readonly random: Random;
  /** Leaves out the lease reads and the early compaction, with which a search reaches more code. */
  readonly usesDefaults?: boolean;
  /** Limits the faults of each disk to this subfolder of the data folder. */
  readonly faultyPath?: string | undefined;
}

export class Cluster {
  readonly members = new Map<number, Member>();
  /** The members that have left, whose logs remain. */
  readonly dismissed: Member[] = [];
  readonly links: Links;
  readonly names: Names;
  readonly #restoreLookups: () => void;
  #proxyPort = 0;
  readonly #options: ClusterOptions;
  readonly #owners = new SocketOwners();
  readonly #shim: string | undefined;
  #lastId = 0;

  constructor(options: ClusterOptions) {
    this.#options = options;
    this.#shim = buildShim(options.dir, join(options.main, "../../../test/raft/storage/disk-shim.c"));
    this.names = new Names(join(options.dir, "names.json"));
    this.#restoreLookups = fakeLookups(this.names.file);
    this.links = new Links((port, proxy) => this.#identifyCaller(port, proxy), options.random.fork("links"));
  }

  get canHoldDisks(): boolean {
    return this.#shim !== undefined;
  }

  get all(): readonly Member[] {
    return [...this.members.values()];
  }

  get running(): readonly Member[] {
    return this.all.filter(({ state }) => state === "up");
  }

  get addresses(): readonly string[] {
    return this.all.map(({ address }) => address);
  }

  async start(size: number): Promise<void> {
    [this.#proxyPort = 0] = await freePorts(1);
    const places = await Promise.all(Array.from({ length: size }, () => this.#place()));
    const members = places.map(({ id, address }) => `${id}=${address}`).join(",");
    for (const place of places) this.#add(place, ["--members", members]).start();
    await this.listening();
  }

  /** Starts another node, which waits to be added. */
  async startJoining(): Promise<Member> {
    const member = this.#add(await this.#place(), ["--join"]);
    member.start();
    return member;
  }

  /** Kills a member that has left and deletes its folder. */
  async dismiss(member: Member): Promise<void> {
    this.members.delete(member.id);
    this.dismissed.push(member);
    await member.kill();
    member.removeFolder();
  }

  /** Resolves when every running node has reported that it is listening. */
  async listening(): Promise<void> {
    const deadline = AbortSignal.timeout(LISTEN_MS);
    while (this.running.some(({ isListening }) => !isListening)) {
      if (deadline.aborted) throw new Error(`a node is not listening after ${LISTEN_MS} ms: see its log`);
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  }

  client(deadlineMs: number): PlacementClient {
    return new PlacementClient({ endpoints: this.addresses, deadlineMs, token: readLocalToken });
  }

  async close(): Promise<void> {
    for (const member of this.all) member.resume();
    await Promise.all(this.all.map((member) => member.stop()));
    await this.links.close();
    await this.#owners.close();
    this.#restoreLookups();
  }

  async #place() {
    this.#lastId += 1;
    const id = this.#lastId;
    const [listenPort = 0, httpPort = 0] = await freePorts(2);
    await this.links.openBefore(id, listenPort, { host: this.names.assign(id), port: this.#proxyPort });
    return { id, listenPort, httpPort, address: `${Names.of(id)}:${this.#proxyPort}` };
  }

  #add(
    place: { id: number; listenPort: number; httpPort: number; address: string },
    how: readonly string[],
  ): Member {
    const dir = join(this.#options.dir, `node-${place.id}`);
    const { main, isDatabase, usesDefaults = false, faultyPath } = this.#options;
    const tuning = [
      "--lease-reads",
      // Members with different settings must not look diverged.
      ...words`--compact-after-entries ${COMPACT_AFTER_ENTRIES + 10 * place.id}`,
      ...words`--compact-keep-entries ${COMPACT_KEEP_ENTRIES}`,
    ];
    const args = [
      ...words`--id ${place.id} --cluster-id ${CLUSTER_ID} --data ${dir}`,
      ...words`--listen 127.0.0.1:${place.listenPort} --http 127.0.0.1:${place.httpPort}`,
      ...words`--advertise ${place.address} --insecure-peers`,
      ...(usesDefaults ? [] : tuning),
      ...how,
    ];
    const member = new Member({
      ...place,
      main,
      isDatabase,
      dir,
      args,
      namesFile: this.names.file,
      shim: this.#shim,
      faultyPath,
    });
    this.members.set(place.id, member);
    return member;
  }

  async #identifyCaller(port: number, proxy: Endpoint): Promise<Party | undefined> {
    const pids = this.all.flatMap(({ pid }) => pid ?? []);
    const owner = await this.#owners.ownerOf(port, proxy, [process.pid, ...pids]);
    if (owner === process.pid) return "client";
    return this.all.find(({ pid }) => pid !== undefined && pid === owner)?.id;
  }
}
