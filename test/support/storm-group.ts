// Five RawNodes with their disks and messages. After every input, it checks the node's invariants and those of the group: one
// leader per term, one history and no stale reads. It is driven by storm.ts or by the tests in test/raft/core/pairs.

import {
  type ConfChangeV2,
  type ConfigInput,
  type ConfState,
  decodeConfChange,
  type Entry,
  EntryType,
  MemoryStorage,
  type Message,
  MessageType,
  type NodeId,
  newConfState,
  RawNode,
  type Ready,
} from "../../src/raft/core/index.js";
import { checkInvariants } from "../../src/raft/core/raft/invariants.js";
import { bytes, text } from "./test-node.js";

/** One write of a node. Replaying a prefix of the writes gives the disk after a crash. */
type Write = (storage: MemoryStorage) => void;

interface DiskBatch {
  readonly number: number;
  readonly persistedMessages: readonly Message[];
  /** The number of writes that are durable once this batch is. */
  readonly writes: number;
}

export class StormNode {
  readonly writes: Write[] = [];
  durableWrites = 0;
  inProgress: DiskBatch[] = [];
  toApply: Entry[] = [];
  /** Saved atomically with the applied state, as a state machine does. */
  applied = 1n;
  confState: ConfState;
  confIndex = 1n;
  storage: MemoryStorage;
  node: RawNode;
  readonly config: ConfigInput;
  readonly #createNode: NodeFactory;

  constructor(config: ConfigInput, initialMembers: ConfState, createNode: NodeFactory) {
    this.config = config;
    this.#createNode = createNode;
    this.confState = initialMembers;
    this.write((storage) => {
      if (initialMembers.voters.length > 0)
        storage.applySnapshot({
          $typeName: "eraftpb.Snapshot",
          data: new Uint8Array(),
          metadata: { $typeName: "eraftpb.SnapshotMetadata", confState: initialMembers, index: 1n, term: 1n },
        });
    });
    this.durableWrites = 1;
    if (initialMembers.voters.length === 0) {
      this.applied = 0n;
      this.confIndex = 0n;
    }
    [this.storage, this.node] = this.boot();
  }

  get id(): NodeId {
    return this.node.id;
  }

  get isLeader(): boolean {
    return this.node.raft.role.kind === "leader";
  }

  write(write: Write): void {
    this.writes.push(write);
    if (this.storage !== undefined) write(this.storage);
  }

  /** Rebuilds the node after a crash. The applied state is always durable. */
  boot(): [MemoryStorage, RawNode] {
    this.writes.length = this.durableWrites;
    const storage = new MemoryStorage();
    for (const write of this.writes) write(storage);
    storage.setConfState(this.confState);
    storage.setApplied(this.applied);
    this.inProgress = [];
    this.toApply = [];
    return [storage, this.#createNode({ ...this.config, applied: this.applied }, storage)];
  }
}

export type NodeFactory = (config: ConfigInput, storage: MemoryStorage) => RawNode;

export class StormGroup {
  readonly nodes: ReadonlyMap<NodeId, StormNode>;
  /** Messages in flight, in the order in which they were sent. */
  readonly wire: Message[] = [];
  /** The blocked directions, as `from>to`. */
  readonly blocked = new Set<string>();
  readonly #leaders = new Map<bigint, NodeId>();
  /** The entry that was first seen committed at each index. */
  readonly #history = new Map<bigint, string>();
  #highestCommitted = 1n;
  /** The minimum index that each read must see. */
  readonly #reads = new Map<string, bigint>();
  /** Counters that keep a run in which nothing happened from passing. */
  readonly seen = { elections: 0, commits: 0, reads: 0, crashes: 0, confChanges: 0, snapshots: 0 };

  /** Nodes 1 to 3 are voters; 4 and 5 wait to be added. */
  constructor(configOf: (id: NodeId) => ConfigInput, createNode: NodeFactory = defaultNode) {
    const initialMembers = newConfState({ voters: [1n, 2n, 3n] });
    const ids = [1n, 2n, 3n, 4n, 5n];
    this.nodes = new Map(
      ids.map((id) => [
        id,
        new StormNode(configOf(id), id <= 3n ? initialMembers : newConfState(), createNode),
      ]),
    );
  }

  /** Returns the committed entries as `index/term/type/data`. */
  history(): string[] {
    return [...this.#history].map(([index, content]) => `${index}/${content}`);
  }

  on(node: StormNode, input: () => unknown): void {
    input();
    checkInvariants(node.node.raft);
  }

  /** Delivers the message, unless its direction is blocked. */
  deliver(message: Message): void {
    const target = this.nodes.get(message.to);
    const blocked = this.blocked.has(`${message.from}>${message.to}`) || target === undefined;
    if (message.msgType === MessageType.MsgSnapshot) {
      this.reportSnapshot(message, blocked ? "failure" : "finish");
    }
    if (blocked) return;
    this.on(target, () => target.node.step(message));
  }

  reportSnapshot(message: Message, status: "finish" | "failure"): void {
    const sender = this.nodes.get(message.from);
    if (sender !== undefined) this.on(sender, () => sender.node.reportSnapshot(message.to, status));
  }

  takeReady(node: StormNode): void {
    const ready = node.node.ready();
    this.wire.push(...ready.messages);
    this.#store(node, ready);
    node.inProgress.push({
      number: ready.number,
      persistedMessages: ready.persistedMessages,
      writes: node.writes.length,
    });
    this.on(node, () => node.node.advanceAppendAsync(ready));
    if (ready.snapshot !== undefined) this.#installSnapshot(node, ready);
    for (const { index, requestCtx } of ready.readStates) this.#checkRead(node, text(requestCtx), index);
    node.toApply.push(...ready.committedEntries);
    for (const entry of ready.committedEntries) this.#record(node, entry);
  }

  /** Completes this many of the pending disk batches. */
  persist(node: StormNode, batches: number): void {
    const done = node.inProgress.splice(0, batches);
    const last = done.at(-1);
    if (last === undefined) return;
    node.durableWrites = last.writes;
    this.on(node, () => node.node.onPersistReady(last.number));
    for (const batch of done) this.wire.push(...batch.persistedMessages);
  }

  #store(node: StormNode, { snapshot, entries, hardState }: Ready): void {
    if (snapshot !== undefined) node.write((storage) => storage.applySnapshot(snapshot));
    if (entries.length > 0) node.write((storage) => storage.append(entries));
    if (hardState !== undefined) node.write((storage) => storage.setHardState(hardState));
  }

  /** Persists the snapshot synchronously, which an embedder may always do. */
  #installSnapshot(node: StormNode, { snapshot, number }: Ready): void {
    const metadata = snapshot?.metadata;
    if (metadata?.confState === undefined) return;
    this.seen.snapshots += 1;
    const batches = node.inProgress.splice(0);
    node.durableWrites = node.writes.length;
    this.on(node, () => node.node.onPersistReady(number));
    for (const batch of batches) this.wire.push(...batch.persistedMessages);
    node.toApply = [];
    node.applied = metadata.index;
    node.storage.setApplied(metadata.index);
    node.confState = metadata.confState;
    node.confIndex = metadata.index;
    this.on(node, () => node.node.advanceApplyTo(metadata.index));
  }

  /** Applies the next committed entry, if there is one. */
  applyOne(node: StormNode): void {
    const entry = node.toApply.shift();
    if (entry === undefined) return;
    if (entry.entryType !== EntryType.EntryNormal && entry.index > node.confIndex) {
      const change = decodeConfChange(entry.entryType, entry.data);
      this.on(node, () => {
        node.confState = node.node.applyConfChange(change);
      });
      this.seen.confChanges += 1;
      node.confIndex = entry.index;
      const { confState } = node;
      node.storage.setConfState(confState);
    }
    node.applied = entry.index;
    node.storage.setApplied(entry.index);
    // The state machine is durable immediately here, so only entries that are on disk may be applied.
    this.on(node, () => node.node.advanceApplyTo(entry.index));
  }

  #record(node: StormNode, entry: Entry): void {
    const content = `${entry.term}/${entry.entryType}/${text(entry.data)}`;
    const known = this.#history.get(entry.index);
    if (known !== undefined && known !== content) {
      throw new Error(
        `two entries were committed at ${entry.index}: ${known}, and ${content} on node ${node.id}`,
      );
    }
    this.#history.set(entry.index, content);
    if (entry.index > this.#highestCommitted) {
      this.#highestCommitted = entry.index;
      this.seen.commits += 1;
    }
  }

  read(node: StormNode, name: string): void {
    // Responses to two reads with the same name cannot be told apart, so each must satisfy the earlier read.
    if (!this.#reads.has(name)) this.#reads.set(name, this.#highestCommitted);
    this.on(node, () => node.node.readIndex(bytes(name)));
  }

  #checkRead(node: StormNode, name: string, index: bigint): void {
    const least = this.#reads.get(name);
    if (least !== undefined && index < least) {
      throw new Error(
        `read ${name} got index ${index} on node ${node.id}, but ${least} had been committed before it began`,
      );
    }
    this.seen.reads += 1;
  }

  /**
   * Validates a change before proposing it, as an embedder must: a change that cannot be applied stops every node. An empty
   * change leaves a joint configuration.
   */
  proposeChange(leader: StormNode, change: ConfChangeV2): void {
    if (change.changes.length > 0 && this.#wouldFail(leader, change)) return;
    this.on(leader, () => leader.node.proposeConfChange(new Uint8Array(), change));
  }

  #wouldFail(leader: StormNode, change: ConfChangeV2): boolean {
    const probe = MemoryStorage.withConfState({});
    probe.setConfState(leader.node.status().confState);
    try {
      new RawNode({ ...leader.config, applied: 1n }, probe).applyConfChange(change);
      return false;
    } catch {
      return true;
    }
  }

  crash(node: StormNode): void {
    this.seen.crashes += 1;
    [node.storage, node.node] = node.boot();
    checkInvariants(node.node.raft);
  }

  compact(node: StormNode): void {
    const upTo = node.applied;
    if (upTo > node.storage.firstIndex()) node.write((storage) => storage.compact(upTo));
  }

  /** @throws if two nodes have led the same term. */
  checkLeaders(): void {
    for (const { node } of this.nodes.values()) {
      if (node.raft.role.kind !== "leader") continue;
      const other = this.#leaders.get(node.raft.term);
      if (other === undefined) {
        this.#leaders.set(node.raft.term, node.id);
        this.seen.elections += 1;
      } else if (other !== node.id) {
        throw new Error(`nodes ${other} and ${node.id} both lead term ${node.raft.term}`);
      }
    }
  }

  /** Returns whether all members have applied the whole log and no committed entry is missing. */
  isInAgreement(): boolean {
    // A former leader that is no longer a member may never hear of the later term.
    const [leader] = [...this.nodes.values()]
      .filter(({ isLeader }) => isLeader)
      .sort((a, b) => Number(b.node.raft.term - a.node.raft.term));
    if (leader === undefined || leader.node.raft.log.committed < this.#highestCommitted) return false;
    return leader.node.raft.tracker.ids().every((id) => {
      const log = this.nodes.get(id)?.node.raft.log;
      return (
        log?.applied === leader.node.raft.log.committed &&
        log.lastIndex() === leader.node.raft.log.lastIndex()
      );
    });
  }

  /** Describes the state of every node and the leader's view of their progress. */
  describe(): string {
    return [...this.nodes.values()]
      .flatMap(({ node }) => {
        const { role, term, log } = node.raft;
        const line = `${node.id} ${role.kind} t${term} c${log.committed} a${log.applied} [${log.firstIndex()}, ${log.lastIndex()}]`;
        // A clone contains only plain data.
        const { progress, confState } = structuredClone(node.status());
        if (progress === undefined) return [line];
        const plain = (_: string, value: unknown): unknown =>
          typeof value === "bigint" ? Number(value) : value;
        return [
          line,
          JSON.stringify(confState, plain),
          ...progress.map((peer) => JSON.stringify(peer, plain)),
        ];
      })
      .join("\n");
  }
}

function defaultNode(config: ConfigInput, storage: MemoryStorage): RawNode {
  return new RawNode(config, storage);
}
