// Checks the rules of `addresses` against what has really happened, rather than against what the nodes report.

import type { NodeId } from "../../../../src/raft/core/types.js";
import {
  isMember,
  isVoter,
  type Membership,
  memberIds,
} from "../../../../src/raft/runtime/membership/membership.js";
import type { World } from "../../../../src/testing/cluster/world.js";
import { Violated } from "../database/history.js";
import { FLUSH_MS, type Folder, hasData, type Run } from "./pod.js";

/** No call takes longer, so a node cannot act on an older response. */
const MAX_AGE_MS = 7_000;

/** Five election timeouts, and the time for a round and two calls that hang. */
const MAX_UNREPORTED_MS = 13_000;
const REPEAT_MS = 60_000;

interface Response {
  readonly from: Run;
  readonly hadData: boolean;
  readonly atMs: number;
}

interface Cluster {
  /** The newest membership that any node has applied. */
  membership: Membership;
  readonly firstVoters: readonly NodeId[];
  hasCommitted: boolean;
  /** Whether a pod has ever started while the folders in place were no majority of the first voters. */
  hasLackedMajority: boolean;
  readonly writes: { readonly text: string; readonly atMs: number }[];
}

export class Judge {
  violation: Violated | undefined;
  /** Infinity during a fault of the network. */
  networkHealthySinceMs = 0;
  /** The clusters by bootstrap id. */
  readonly clusters = new Map<bigint | undefined, Cluster>();
  readonly removed = new Set<NodeId>();
  /** The members that an operator has asked to remove. */
  readonly dismissed = new Set<NodeId>();
  /** The voters whose removal a node has advised. */
  readonly reported = new Set<NodeId>();
  readonly counts = new Map<string, number>();
  readonly #responses = new Map<Run, Map<string, Response>>();
  readonly #calledAtMs = new Map<Run, number>();
  readonly #calledFolders = new Set<Folder>();
  readonly #runs: Run[] = [];
  /** For each run, when it has last advised the removal of each voter, and since when each unlisted voter has been down. */
  readonly #reportedAtMs = new Map<Run, Map<NodeId, number>>();
  readonly #downSinceMs = new Map<Run, ReadonlyMap<NodeId, number>>();
  /** The latest folder that a leader has reached under each advertised address. */
  readonly #reached = new Map<string, { readonly id: NodeId; readonly atMs: number }>();

  constructor(private readonly world: World) {}

  count(what: string): void {
    this.counts.set(`pods ${what}`, (this.counts.get(`pods ${what}`) ?? 0) + 1);
  }

  require(holds: boolean, invariant: string, what: string): void {
    if (holds || this.violation !== undefined) return;
    this.world.note("VIOLATED", `${invariant}: ${what}`);
    this.violation = new Violated(invariant, what);
  }

  /** @param isStillCalled whether a leader that knows the address has been able to call it since the run started */
  watch(run: Run, isStillCalled: () => boolean): void {
    const { node } = run;
    const initialize = node.initialize.bind(node);
    node.initialize = (members) => {
      this.#checkForming(run, isStillCalled());
      return initialize(members);
    };
    const changeMembership = node.changeMembership.bind(node);
    node.changeMembership = (steps, options) => {
      for (const { type, id } of steps)
        if (type === "addLearner") this.#checkAdmission(node.membership, BigInt(id));
      return changeMembership(steps, options);
    };
    this.#runs.push(run);
    node.on("membership", ({ membership }) => this.#checkChange(membership));
  }

  responded(from: Run, to: Run, address: string): void {
    const responses = this.#responses.get(to) ?? new Map<string, Response>();
    this.#responses.set(to, responses.set(address, { from, hadData: hasData(from), atMs: this.#nowMs }));
  }

  calledByCluster(run: Run): void {
    if (this.#calledAtMs.has(run)) return;
    this.#calledAtMs.set(run, this.#nowMs);
    run.process.clock.after(2 * FLUSH_MS, () => this.#calledFolders.add(run.folder));
  }

  reached(leader: Run, found: Run): void {
    if (leader !== found) this.#reached.set(found.pod.address, { id: found.node.id, atMs: this.#nowMs });
  }

  asksForVote(run: Run): void {
    // Its read began one election timeout ago at most.
    const missing = this.missingOn(run, this.#nowMs - run.node.electionTimeoutMs - 1);
    this.require(
      missing === undefined,
      "a learner votes once it has caught up",
      `${run.pod.address} lacks ${missing}`,
    );
  }

  warned(run: Run, message: string): void {
    const [, digits] = /member remove (\d+)/.exec(message) ?? [];
    if (digits === undefined) return;
    const { node, pod, addresses } = run;
    const id = BigInt(digits);
    this.world.note(pod.address, message);
    this.count("unlisted voter");
    const isUnlisted =
      isVoter(node.membership, id) && !addresses.includes(node.membership.addresses.get(id) ?? "");
    this.require(isUnlisted, "only an unlisted voter is reported", `${pod.address} reports ${id}`);
    this.require(
      !this.#isUndisturbed(id),
      "a voter that responds is not reported",
      `${pod.address} reports ${id}`,
    );
    this.reported.add(id);
    this.#reportedAtMs.set(run, (this.#reportedAtMs.get(run) ?? new Map()).set(id, this.#nowMs));
  }

  /** Call it regularly, with all pods that run. */
  checkUnlistedVoters(runs: readonly Run[]): void {
    for (const run of runs) {
      const { node, pod, addresses } = run;
      const down = [...node.membership.addresses]
        .filter(
          ([id, address]) => node.isMember && isVoter(node.membership, id) && !addresses.includes(address),
        )
        .filter(([id]) => runs.every((other) => other.node.id !== id))
        .map(([id]) => [id, this.#downSinceMs.get(run)?.get(id) ?? this.#nowMs] as const);
      this.#downSinceMs.set(run, new Map(down));
      for (const [id, sinceMs] of down) {
        const reportedAtMs = this.#reportedAtMs.get(run)?.get(id) ?? Number.NEGATIVE_INFINITY;
        const isInTime = this.#nowMs <= Math.max(sinceMs, reportedAtMs + REPEAT_MS) + MAX_UNREPORTED_MS;
        this.require(isInTime, "a silent unlisted voter is reported", `${pod.address} says nothing of ${id}`);
      }
    }
  }

  /** Call it when a pod starts, with the folders that all pods have. */
  mounted(folders: readonly NodeId[]): void {
    for (const cluster of this.clusters.values()) {
      const inPlace = cluster.firstVoters.filter((id) => folders.includes(id));
      cluster.hasLackedMajority ||= 2 * inPlace.length <= cluster.firstVoters.length;
    }
  }

  /**
   * Call it for a run that has data. The manual lists two cases of a second cluster that can happen here: every node on a list has lost
   * its folder, so the clusters share none, or a majority of the first folders was missing.
   */
  committed({ node }: Run): void {
    const own = this.clusters.get(node.membership.bootstrapId);
    if (own === undefined || own.hasCommitted) return;
    for (const other of this.clusters.values()) {
      if (!other.hasCommitted) continue;
      const shared = own.firstVoters.filter(
        (id) => isMember(other.membership, id) || other.firstVoters.includes(id),
      );
      const isListed = shared.length === 0 || own.hasLackedMajority || other.hasLackedMajority;
      this.require(isListed, "only one cluster commits", `nodes ${shared.join()} belong to two`);
    }
    own.hasCommitted = true;
  }

  acknowledged(run: Run, text: string): void {
    const { node } = run;
    this.count("write");
    this.committed(run);
    this.clusters.get(node.membership.bootstrapId)?.writes.push({ text, atMs: this.#nowMs });
  }

  /** Returns a write that the run's cluster had acknowledged before that time, and that its state lacks. */
  missingOn({ node, state }: Run, beforeMs: number): string | undefined {
    const writes = this.clusters.get(node.membership.bootstrapId)?.writes ?? [];
    return writes.find(({ text, atMs }) => atMs < beforeMs && !state.text.includes(text))?.text;
  }

  get #nowMs(): number {
    return this.world.time.nowMs;
  }

  /** Whether the node has been running on a healthy network for so long that every recent call has reached it. */
  #isUndisturbed(id: NodeId): boolean {
    const run = this.#runs.find(({ node, stoppedMs }) => node.id === id && stoppedMs === undefined);
    return (
      run !== undefined && this.#nowMs - Math.max(run.startedMs, this.networkHealthySinceMs) > MAX_AGE_MS
    );
  }

  #checkForming(run: Run, isStillCalled: boolean): void {
    const { pod, addresses, folder } = run;
    this.count("formed");
    const wasCalled = this.#calledAtMs.has(run) || this.#calledFolders.has(folder);
    this.require(!wasCalled, "no node forms a cluster after one has called it", pod.address);
    this.require(!isStillCalled, "a founder gives earlier peers time to call", pod.address);
    for (const address of addresses.filter((listed) => listed !== pod.address)) {
      const response = this.#responses.get(run)?.get(address);
      const hasResponded =
        response?.from.pod.address === address && this.#nowMs - response.atMs <= MAX_AGE_MS;
      this.require(hasResponded, "silence is no response", `${pod.address} has not heard from ${address}`);
      this.require(response?.hadData !== true, "no node forms a cluster beside data", `${address} has data`);
      const isSame = response?.from.addresses.toSorted().join() === addresses.toSorted().join();
      this.require(isSame, "founders have the same list", `${pod.address} and ${address} differ`);
    }
  }

  /** A proposal that cannot be committed stays in the log, and takes effect when the lost folders return. */
  #checkAdmission({ voters }: Membership, added: NodeId): void {
    const sinceMs = this.#runs.find(({ node }) => node.id === added)?.startedMs ?? 0;
    const since = this.#runs.filter(({ stoppedMs = this.#nowMs }) => stoppedMs >= sinceMs);
    const witnesses = voters.filter((id) => since.some(({ node }) => node.id === id));
    this.require(
      2 * witnesses.length > voters.length,
      "without a majority, empty nodes change nothing",
      `only ${witnesses.join()} of ${voters.join()} have run beside node ${added}`,
    );
  }

  #checkChange(after: Membership): void {
    const cluster = this.clusters.get(after.bootstrapId) ?? newCluster(after);
    this.clusters.set(after.bootstrapId, cluster);
    const before = cluster.membership;
    if (after.index <= before.index) return;
    cluster.membership = after;
    for (const id of memberIds(after).filter((member) => !isMember(before, member))) {
      this.count("added");
      this.require(after.learners.includes(id), "a new node starts as a learner", `node ${id} votes at once`);
      // A folder that no leader has reached holds only its id, and joins like any empty one.
      const isEmpty = this.#runs.findLast(({ node }) => node.id === id)?.node.term === 0n;
      if (isEmpty) this.removed.delete(id);
      this.require(!this.removed.has(id), "a removed folder does not return", `node ${id} is back`);
    }
    const staying = [...after.voters, ...after.learners];
    for (const id of [...before.voters, ...before.learners].filter((member) => !staying.includes(member))) {
      this.removed.add(id);
      if (this.dismissed.has(id)) continue;
      this.count("replaced");
      const address = before.addresses.get(id) ?? "";
      const successor = this.#reached.get(address)?.id ?? id;
      this.require(
        successor !== id,
        "only evidence removes a member",
        `nobody has replaced ${id} at ${address}`,
      );
    }
  }
}

function newCluster(membership: Membership): Cluster {
  return {
    membership,
    firstVoters: membership.voters,
    hasCommitted: false,
    hasLackedMajority: false,
    writes: [],
  };
}
