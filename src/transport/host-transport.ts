// The sending half of the network, one for a process: all its groups share a sender for each peer, found by the id in `to`.

import type { SecureClientSessionOptions } from "node:http2";
import type { GroupId, NodeId } from "../core/types.js";
import { type Message, MessageType } from "../gen/eraftpb_pb.js";
import type { Clock, Logger, PeerInbox, PeerLiveness, PeerTransport, SnapshotStore } from "../node/ports.js";
import { type TransportLimits, transportLimits } from "../rpc/limits.js";
import { classifyFailure, TransportError } from "../rpc/transport-errors.js";
import { endsWithin } from "../util/delay.js";
import { isAddress } from "./headers.js";
import { CrashDetector, type InboundConnection } from "./liveness/crash-detector.js";
import { ProcessLiveness } from "./liveness/process-liveness.js";
import { AddressBook, type Addresses } from "./peers/address-book.js";
import { type GroupServices, GroupTransport, type OpenGroups } from "./peers/open-groups.js";
import { type Peer, PeerConnector, type PeerConnectorOptions } from "./peers/peer-connector.js";
import { SnapshotSender } from "./snapshots/snapshot-sender.js";
import { ReceivedMetrics, type TransportMetricsView } from "./transport-metrics.js";

export interface HostTransportOptions {
  readonly id: NodeId;
  readonly clusterId: string;
  /** Chosen anew at every start of the process. */
  readonly incarnation: string;
  readonly logger: Logger;
  readonly clock: Clock;
  /** In [0, 1); for jitter. Default: `Math.random`. */
  readonly random?: (() => number) | undefined;
  readonly limits?: Partial<TransportLimits> | undefined;
  /** Present: peers are dialled over TLS. Asked anew for every dial, so renewed certificates need no restart. */
  readonly tls?: (() => SecureClientSessionOptions) | undefined;
  /** The header of this name, by which peers know this node; asked anew for every call. Default: none. */
  readonly authorization?: (() => string | undefined) | undefined;
  /** The header by which peers verify this node, see `verifyPeer` of `raftRoutes`; asked anew for every call. Default: none. */
  readonly identityHeader?: (() => string) | undefined;
  /** Where `raftRoutes` counts what arrives, for `metrics()` to tell. */
  readonly received?: ReceivedMetrics | undefined;
  /** `host:port` under which peers reach this node. */
  readonly advertisedAddress: string;
  /** A process that is silent for so long counts as lost. Default 1,000. */
  readonly electionTimeoutMs?: number | undefined;
}

export interface HostTransport {
  /**
   * What a group sends by; closing it leaves the others alone.
   * @throws Error when the group is open already
   */
  group(id: GroupId, inbox: PeerInbox, snapshots: SnapshotStore): PeerTransport;
  /** Of the members' processes. While it has listeners, they are sent heartbeats. */
  readonly liveness: PeerLiveness;
  /** Those that are open, for the receiving half. */
  readonly groups: OpenGroups;
  /** All members of these, and where each is reached. */
  readonly members: ReadonlyMap<NodeId, string>;
  /** Everything that was sent, and that arrived, so far. */
  metrics(): TransportMetricsView;
  /** Where an admitted sender says it is reached. Used only while no membership names it. */
  learnAddress(id: NodeId, address: string): void;
  /** Which incarnation a sender showed. When it changed, the sessions with its predecessor are given up at once. */
  observeIncarnation(id: NodeId, incarnation: string): void;
  /** An admitted request of a peer has arrived on this connection. Without these calls, no peer is ever reported as down. */
  observeConnection(id: NodeId, connection: InboundConnection): void;
  /** Closes all groups: sends what is queued, within `closeGraceMs`, then disconnects. */
  close(): Promise<void>;
}

/**
 * Connects to peers as messages to them come up.
 * @throws RangeError when a limit makes no sense, or the advertised address is no `host:port`.
 */
export function createHostTransport(options: HostTransportOptions): HostTransport {
  if (!isAddress(options.advertisedAddress)) {
    throw new RangeError(
      `the advertised address ${JSON.stringify(options.advertisedAddress)} is not host:port`,
    );
  }
  return new SharedTransport(options, transportLimits(options.limits));
}

const DEFAULT_ELECTION_TIMEOUT_MS = 1_000;
/** What a message has beside the command in it, at the most. */
const MESSAGE_OVERHEAD_BYTES = 1024;

class SharedTransport implements HostTransport, GroupServices {
  readonly #options: HostTransportOptions;
  readonly #limits: TransportLimits;
  readonly #connector: PeerConnector;
  readonly #crashes: CrashDetector;
  readonly #snapshots: SnapshotSender;
  readonly #groups = new Map<GroupId, GroupTransport>();
  readonly #peers = new Map<NodeId, Peer>();
  readonly #addresses: AddressBook;
  readonly #incarnations = new Map<NodeId, string>();
  /** Heartbeats to peers that have gone or moved. */
  #lostBefore = 0;
  readonly #closing = new Set<Promise<void>>();
  readonly #unreachable = new Map<GroupTransport, Set<NodeId>>();
  readonly #received: ReceivedMetrics;
  /**
   * Peers that are in no membership any more, and the last group that named them: they are removed when its last messages are
   * sent.
   */
  readonly #leaving = new Map<Peer, GroupTransport>();
  #closed = false;
  #end: Promise<void> | undefined;

  readonly liveness: ProcessLiveness;

  constructor(options: HostTransportOptions, limits: TransportLimits) {
    this.#options = options;
    this.#limits = limits;
    const peers = (): NodeId[] => [...this.#addresses.members].filter((id) => id !== options.id);
    this.liveness = new ProcessLiveness({
      clock: options.clock,
      electionTimeoutMs: options.electionTimeoutMs ?? DEFAULT_ELECTION_TIMEOUT_MS,
      peers,
      sendHeartbeat: (to) => this.#peerOf(to)?.sender.sendHeartbeat(),
    });
    this.#crashes = new CrashDetector({
      clock: options.clock,
      peers,
      probe: (id) => this.#probe(id),
      onDown: (id) => this.#reportDown(id),
    });
    this.#connector = new PeerConnector({ ...options, liveness: this.#contactObserver() }, limits);
    this.#received = options.received ?? new ReceivedMetrics();
    this.#addresses = new AddressBook(limits.maxLearnedAddresses);
    this.#snapshots = new SnapshotSender({ limits, clock: options.clock, logger: options.logger });
  }

  readonly groups: OpenGroups = { find: (id) => this.#groups.get(id) };

  get maxCommandBytes(): number {
    return this.#limits.maxMessageBytes - MESSAGE_OVERHEAD_BYTES;
  }

  get members(): ReadonlyMap<NodeId, string> {
    return new Map([...this.#addresses.members].map((id) => [id, this.#addresses.addressOf(id) ?? ""]));
  }

  group(id: GroupId, inbox: PeerInbox, snapshots: SnapshotStore): PeerTransport {
    if (this.#groups.has(id)) throw new Error(`group ${id} is open already`);
    const group = new GroupTransport(id, inbox, snapshots, this);
    this.#groups.set(id, group);
    return group;
  }

  send(group: GroupTransport, messages: readonly Message[]): void {
    if (group.isClosed) return;
    const byPeer = new Map<NodeId, Message[]>();
    for (const message of messages) {
      const queued = byPeer.get(message.to);
      if (queued === undefined) byPeer.set(message.to, [message]);
      else queued.push(message);
    }
    for (const [to, forPeer] of byPeer) this.#sendTo(group, to, forPeer);
  }

  setMembers(group: GroupTransport, addresses: Addresses): void {
    if (group.isClosed) return;
    this.#replaceMembers(group, addresses);
    for (const peer of this.#unnamedPeers()) {
      const hasMoved = this.#addresses.addressOf(peer.id) !== undefined;
      if (hasMoved || !this.#leaving.has(peer)) this.#disconnect(peer);
    }
  }

  /** What the group has said last still leaves. */
  async closeGroup(group: GroupTransport): Promise<void> {
    // With all others.
    if (group.isClosed) return this.#end;
    group.isClosed = true;
    this.#replaceMembers(group, new Map());
    const leaving = this.#unnamedPeers();
    for (const peer of leaving) this.#leaving.set(peer, group);
    const stopped = new TransportError("stopped", "the group is closing");
    await Promise.all([
      this.#snapshots.closeGroup(group),
      group.endTasks(stopped),
      endsWithin(
        this.#options.clock,
        this.#limits.closeGraceMs,
        Promise.all(leaving.map((peer) => peer.sender.idle())),
      ),
    ]);
    for (const peer of leaving) {
      if (this.#leaving.get(peer) !== group) continue;
      this.#leaving.delete(peer);
      // Another group may have named it meanwhile.
      if (this.#unnamedPeers().includes(peer)) this.#disconnect(peer);
    }
    this.#groups.delete(group.id);
  }

  learnAddress(id: NodeId, address: string): void {
    if (this.#closed || id === this.#options.id || !isAddress(address)) return;
    const forgotten = this.#addresses.learn(id, address);
    if (forgotten !== undefined) this.#incarnations.delete(forgotten);
    for (const changed of forgotten === undefined ? [id] : [id, forgotten]) {
      const peer = this.#peers.get(changed);
      if (peer !== undefined && peer.address !== this.#addresses.addressOf(changed)) this.#disconnect(peer);
    }
  }

  isDown(id: NodeId): boolean {
    return this.#crashes.isDown(id);
  }

  observeConnection(id: NodeId, connection: InboundConnection): void {
    if (!this.#closed && this.#addresses.addressOf(id) !== undefined) this.#crashes.heard(id, connection);
  }

  observeIncarnation(id: NodeId, incarnation: string): void {
    if (this.#closed || this.#addresses.addressOf(id) === undefined) return;
    const known = this.#incarnations.get(id);
    if (known !== undefined && known !== incarnation) this.liveness.restarted(id);
    this.liveness.heard(id);
    if (known === incarnation) return;
    this.#incarnations.set(id, incarnation);
    const peer = this.#peers.get(id);
    if (known === undefined || peer === undefined) {
      // It just spoke to us, so a backoff from before it started serves no one.
      if (peer?.session.state === "backingOff") peer.session.reset(restarted(peer));
      return;
    }
    this.#options.logger.info(
      { peer: id.toString(), address: peer.address, incarnation },
      "a peer restarted",
    );
    const reason = restarted(peer);
    // A session that was opened after the predecessor had ended is with the new process, and may carry a vote request.
    if (!this.#crashes.hasEnded(id) || peer.session.state === "backingOff") peer.session.reset(reason);
    peer.snapshotSession.reset(reason);
    this.#snapshots.cancel(id, reason);
  }

  metrics(): TransportMetricsView {
    const peers = [...this.#peers.values()]
      .sort((a, b) => (a.id < b.id ? -1 : 1))
      .map((peer) => ({
        id: peer.id,
        address: peer.address,
        connected: peer.session.state === "ready",
        isAlive: this.liveness.isWatched ? this.liveness.isAlive(peer.id) : undefined,
        sendingSnapshot: this.#snapshots.isSending(peer.id),
        ...peer.sender.metrics(),
        installSnapshot: peer.installSnapshot.view(),
        failures: peer.failures.counts(),
        lastError: peer.failures.lastError,
      }));
    const lostHeartbeats = peers.reduce((sum, peer) => sum + peer.lostHeartbeats, this.#lostBefore);
    return { peers, lostHeartbeats, ...this.#received.view() };
  }

  close(): Promise<void> {
    this.#end ??= this.#close();
    return this.#end;
  }

  async #close(): Promise<void> {
    this.#closed = true;
    this.liveness.close();
    const groups = [...this.#groups.values()];
    for (const group of groups) group.isClosed = true;
    const drained = Promise.all([...this.#peers.values()].map((peer) => peer.sender.idle()));
    await endsWithin(this.#options.clock, this.#limits.closeGraceMs, drained);
    for (const peer of this.#peers.values()) this.#disconnect(peer);
    const stopped = new TransportError("stopped", "the transport is closing");
    await Promise.all([this.#snapshots.close(), ...groups.map((group) => group.endTasks(stopped))]);
    await Promise.all(this.#closing);
  }

  #replaceMembers(group: GroupTransport, addresses: Addresses): void {
    const before = group.members;
    group.members = new Map(addresses);
    this.#addresses.replace(before, group.members);
    for (const id of [...this.#incarnations.keys()]) {
      if (this.#addresses.addressOf(id) === undefined) this.#incarnations.delete(id);
    }
    this.#crashes.retain((id) => this.#addresses.addressOf(id) !== undefined);
  }

  /** Passes the outcomes of calls and connections to both detectors. */
  #contactObserver(): PeerConnectorOptions["liveness"] {
    const { liveness } = this;
    return {
      sent: (id) => liveness.sent(id),
      answered: (id) => {
        this.#crashes.reached(id);
        liveness.answered(id);
      },
      failed: (id, failure) => {
        if (failure === "refused") this.#crashes.refused(id);
        // While the peer is still connected, a refusal comes from a proxy or a firewall.
        liveness.failed(id, failure === "refused" && this.#crashes.isConnected(id) ? "reset" : failure);
      },
      disconnected: (id) => {
        this.#crashes.disconnected(id);
        liveness.disconnected(id);
      },
    };
  }

  #probe(id: NodeId): void {
    const session = this.#closed ? undefined : this.#peerOf(id)?.session;
    session?.endBackoff();
    session?.maxStreams().then(
      () => this.#crashes.reached(id),
      (error: unknown) => {
        if (classifyFailure(error) === "refused") this.#crashes.refused(id);
      },
    );
  }

  #reportDown(id: NodeId): void {
    this.liveness.failed(id, "refused");
    for (const group of this.#groups.values()) {
      if (!group.isClosed && group.members.has(id)) group.inbox.reportDown?.(id);
    }
  }

  /** Peers that have left all memberships, or whose address has changed. */
  #unnamedPeers(): readonly Peer[] {
    return [...this.#peers.values()].filter(({ id, address }) => this.#addresses.addressOf(id) !== address);
  }

  #sendTo(group: GroupTransport, to: NodeId, messages: Message[]): void {
    if (to === this.#options.id) {
      this.#options.logger.error(
        { messages: messages.length },
        "dropped messages that this node addressed to itself",
      );
      return;
    }
    const peer = this.#peerOf(to);
    const withoutSnapshots = messages.filter((message) => message.msgType !== MessageType.MsgSnapshot);
    if (peer === undefined) {
      this.#options.logger.debug(
        { peer: to.toString() },
        "dropped messages to a peer without a known address",
      );
      if (withoutSnapshots.length > 0) this.reportUnreachable(group, to);
      if (withoutSnapshots.length < messages.length) {
        this.#options.clock.soon(() => group.reportSnapshot(to, false));
      }
      return;
    }
    for (const message of messages) {
      if (message.msgType === MessageType.MsgSnapshot) this.#sendSnapshot(group, peer, message);
    }
    if (withoutSnapshots.length > 0) peer.sender.send(group, withoutSnapshots);
  }

  #sendSnapshot(group: GroupTransport, peer: Peer, message: Message): void {
    this.#snapshots.send(
      {
        group,
        to: peer.id,
        headers: this.#connector.headers,
        failures: peer.failures,
        metrics: peer.installSnapshot,
        session: peer.snapshotSession,
        sendWhole: (whole) => peer.sender.sendSnapshot(group, whole),
        report: (delivered) => group.reportSnapshot(peer.id, delivered),
      },
      message,
    );
  }

  /** Later, because `send` is called while the node is between two of its steps; and once, however many failed. */
  reportUnreachable(group: GroupTransport, id: NodeId): void {
    if (this.#unreachable.size === 0) {
      this.#options.clock.soon(() => {
        const reports = [...this.#unreachable];
        this.#unreachable.clear();
        for (const [{ inbox, isClosed }, ids] of reports) {
          if (isClosed) continue;
          for (const unreachable of ids) inbox.reportUnreachable(unreachable);
        }
      });
    }
    const ids = this.#unreachable.get(group);
    if (ids === undefined) this.#unreachable.set(group, new Set([id]));
    else ids.add(id);
  }

  #peerOf(id: NodeId): Peer | undefined {
    const known = this.#peers.get(id);
    if (known !== undefined) return known;
    const address = this.#addresses.addressOf(id);
    if (address === undefined) return undefined;
    const peer = this.#connector.connect(id, address);
    if (peer !== undefined) this.#peers.set(id, peer);
    return peer;
  }

  #disconnect(peer: Peer): void {
    this.#peers.delete(peer.id);
    this.#leaving.delete(peer);
    peer.sender.close();
    this.#lostBefore += peer.sender.metrics().lostHeartbeats;
    this.#snapshots.cancel(
      peer.id,
      new TransportError("stopped", `node ${peer.id} is no longer at ${peer.address}`),
    );
    const sessions = Promise.all([peer.session.close(), peer.snapshotSession.close()]);
    const closing: Promise<void> = sessions.then(() => void this.#closing.delete(closing));
    this.#closing.add(closing);
  }
}

function restarted(peer: Peer): TransportError {
  return new TransportError("killed", `node ${peer.id} restarted`);
}
