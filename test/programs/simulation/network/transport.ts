// Puts a node's messages on the simulated network, either in envelopes through the production peer sender, or individually, so
// that they can be reordered.

import { fromBinary } from "@bufbuild/protobuf";
import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import { SendRaftMessageRequestSchema } from "../../../../src/gen/service_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { SnapshotStore } from "../../../../src/raft/runtime/ports/snapshot-store.js";
import type { PeerInbox, PeerTransport } from "../../../../src/raft/runtime/ports/transport.js";
import { transportLimits } from "../../../../src/raft/transport/limits.js";
import { FailureLog } from "../../../../src/raft/transport/peers/failure-log.js";
import type { SendingGroup } from "../../../../src/raft/transport/peers/group-queues.js";
import { PeerSender } from "../../../../src/raft/transport/peers/peer-sender.js";
import { decodeMessage, encodeMessages } from "../../../../src/raft/transport/wire/envelope.js";
import { TransportError } from "../../../../src/rpc/transport-errors.js";
import type { Process } from "../../../../src/testing/time/scheduler.js";
import type { Clock } from "../../../../src/util/clock.js";
import type { Logger } from "../../../../src/util/logger.js";
import { CrashEvidence } from "./crash-evidence.js";
import type { Network } from "./network.js";

const LIMITS = transportLimits({ envelopeDeadlineMs: 1_000, maxQueuedControlMessages: 256 });
const CHUNK_BYTES = 512;
const SNAPSHOT_TIMEOUT_MS = 3_000;

/** A running node, as the network sees it. */
export interface Station {
  readonly inbox: PeerInbox;
  readonly process: Process;
  readonly snapshots: SnapshotStore;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Sent with every call to another node. */
  readonly identityHeader: () => string;
  /** Returns the reason to reject a peer with this identity, or undefined to accept it. */
  readonly verifyPeer: (from: NodeId, identityHeader: string) => string | undefined;
  /** Runs before each use of the network; may end the process. */
  readonly onUse: () => void;
}

export class Wiring {
  readonly #stations = new Map<NodeId, Station>();
  readonly #crashes: CrashEvidence;

  constructor(
    private readonly network: Network,
    /** Whether messages go through the production peer sender. */
    private readonly inEnvelopes: boolean,
  ) {
    this.#crashes = new CrashEvidence(network);
  }

  disconnect(id: NodeId): void {
    this.#stations.delete(id);
    this.#crashes.end(id);
  }

  connect(station: Station): PeerTransport {
    const { id } = station.inbox;
    this.#stations.set(id, station);
    const senders = new Map<NodeId, PeerSender>();
    const group: SendingGroup = {
      id: 0n,
      reportUnreachable: (peer) => station.inbox.reportUnreachable(peer),
      reportRemoved: () => station.inbox.reportRemoved?.(),
    };
    let members: ReadonlyMap<NodeId, string> = new Map();
    const detector = this.#crashes.start(station, () => members.keys());
    let closed = false;
    const sendTo = (to: NodeId, messages: readonly Message[]): void => {
      const plain = messages.filter(({ msgType }) => msgType !== MessageType.MsgSnapshot);
      for (const message of messages) {
        if (message.msgType === MessageType.MsgSnapshot) void this.#carrySnapshot(station, message);
      }
      if (plain.length === 0) return;
      if (!this.inEnvelopes) {
        for (const message of plain) this.#carryOne(station, message);
        return;
      }
      let sender = senders.get(to);
      sender ??= this.#senderFor(station, to);
      senders.set(to, sender);
      for (const message of plain) sender.push(group, message);
      sender.flush();
    };
    return {
      isDown: (peer) => detector.isDown(peer),
      send: (messages) => {
        station.onUse();
        if (closed || !station.process.alive) return;
        const byPeer = new Map<NodeId, Message[]>();
        for (const message of messages) {
          const queued = byPeer.get(message.to);
          if (queued === undefined) byPeer.set(message.to, [message]);
          else queued.push(message);
        }
        for (const [to, forPeer] of byPeer) sendTo(to, forPeer);
      },
      setMembers: (addresses) => {
        members = addresses;
        for (const to of [...senders.keys()]) {
          if (members.has(to)) continue;
          senders.get(to)?.close();
          senders.delete(to);
        }
      },
      close: async () => {
        closed = true;
        if (this.#stations.get(id) === station) this.#stations.delete(id);
      },
    };
  }

  #senderFor(station: Station, to: NodeId): PeerSender {
    const { clock, logger } = station;
    const address = `node-${to}:7000`;
    return new PeerSender({
      to,
      // Each envelope travels alone, which allows more orders and losses than a stream does.
      createChannel: () => ({
        isStreaming: true,
        send: ({ body, settle }) =>
          void this.#call(station, to, body).then(
            () => settle({ isDelivered: true, rejected: [] }),
            (error: unknown) => settle({ isDelivered: false, error }),
          ),
        confirm: () => {},
        close: () => {},
      }),
      limits: LIMITS,
      clock,
      failures: new FailureLog({ peer: to, address, logger, clock, logIntervalMs: LIMITS.logIntervalMs }),
    });
  }

  async #call(from: Station, toId: NodeId, body: Uint8Array): Promise<void> {
    from.onUse();
    const { clock } = from;
    const deadlineMs = LIMITS.envelopeDeadlineMs;
    const fromId = from.inbox.id;
    const identityHeader = from.identityHeader();
    return new Promise((resolve, reject) => {
      const cancelDeadline = clock.after(deadlineMs, () => {
        reject(new TransportError("deadline", `no response within ${deadlineMs} ms`));
      });
      const end = (run: () => void): void => {
        this.network.scheduler.soon(from.process, () => {
          cancelDeadline();
          run();
        });
      };
      // A call dropped by a partition ends at its deadline. Any other loss appears as a reset.
      const lost = (): void => {
        if (this.network.isCut(fromId, toId) || this.network.isCut(toId, fromId)) return;
        end(() => reject(new TransportError("reset", "the stream was reset")));
      };
      this.network.carry(
        fromId,
        toId,
        () => {
          const to = this.#stations.get(toId);
          if (to === undefined) return end(() => reject(new TransportError("refused", "connection refused")));
          this.network.scheduler.soon(to.process, () => {
            const failure = this.#take(fromId, identityHeader, to, body);
            this.network.carry(
              toId,
              fromId,
              () => end(() => (failure === undefined ? resolve() : reject(failure))),
              lost,
            );
          });
        },
        lost,
      );
    });
  }

  #take(from: NodeId, identityHeader: string, to: Station, body: Uint8Array): TransportError | undefined {
    if (!to.process.alive || this.#stations.get(to.inbox.id) !== to) {
      return new TransportError("refused", "connection refused");
    }
    if (!listensTo(to, from, identityHeader)) return new TransportError("rejected", "not admitted");
    this.#crashes.received(from, to.inbox.id);
    const { message: encoded } = fromBinary(SendRaftMessageRequestSchema, body);
    const messages = encoded.map((bytes) => decodeMessage(bytes, { self: to.inbox.id, sender: from }));
    for (const message of messages) this.network.note(from, to.inbox.id, describeMessage(message));
    try {
      to.inbox.step(messages);
      return undefined;
    } catch (error) {
      requireRefusal(error);
      return new TransportError("busy", "the inbox is full");
    }
  }

  #carryOne(from: Station, message: Message): void {
    const fromId = from.inbox.id;
    const toId = message.to;
    const [bytes] = encodeMessages([message]);
    if (bytes === undefined) return;
    const copy = Uint8Array.from(bytes);
    const identityHeader = from.identityHeader();
    const unreachable = (): void => {
      this.network.scheduler.soon(from.process, () => from.inbox.reportUnreachable(toId));
    };
    this.network.carry(
      fromId,
      toId,
      () => {
        const to = this.#stations.get(toId);
        if (to === undefined) return unreachable();
        this.network.scheduler.soon(to.process, () => {
          if (this.#stations.get(toId) !== to || !listensTo(to, fromId, identityHeader)) return;
          this.#crashes.received(fromId, toId);
          const arrived = decodeMessage(copy, { self: toId, sender: fromId });
          this.network.note(fromId, toId, describeMessage(arrived));
          try {
            to.inbox.step([arrived]);
          } catch (error) {
            requireRefusal(error);
            unreachable();
          }
        });
      },
      unreachable,
    );
  }

  /** Sends the body in chunks, then the message, like the production snapshot stream. */
  async #carrySnapshot(from: Station, message: Message): Promise<void> {
    const fromId = from.inbox.id;
    const toId = message.to;
    let delivered = false;
    try {
      const data = message.snapshot?.data ?? new Uint8Array(0);
      const descriptor = fromBinary(SnapshotDescriptorSchema, data);
      const reader = await from.snapshots.openRead(descriptor.snapshotId);
      let to = await this.#reach(from, toId);
      const receiver = await this.#inTime(from, to.snapshots.receive(descriptor));
      while (receiver.receivedBytes < reader.sizeBytes) {
        const chunk = await reader.read(receiver.receivedBytes, CHUNK_BYTES);
        to = await this.#reach(from, toId, to);
        await this.#inTime(from, receiver.write(receiver.receivedBytes, chunk));
      }
      await this.#inTime(from, receiver.finish());
      to = await this.#reach(from, toId, to);
      const [bytes] = encodeMessages([message]);
      if (bytes === undefined) return;
      this.network.note(fromId, toId, describeMessage(message));
      to.inbox.step([decodeMessage(Uint8Array.from(bytes), { self: toId, sender: fromId })]);
      await this.#acknowledge(from, toId);
      delivered = true;
    } catch {
      delivered = false;
    }
    this.network.scheduler.soon(from.process, () => from.inbox.reportSnapshot(toId, delivered));
  }

  /** Carries the acknowledgement of a delivered snapshot, which may be lost. */
  #acknowledge(from: Station, toId: NodeId): Promise<void> {
    return new Promise((resolve, reject) => {
      const fail = (): void => reject(new TransportError("reset", "the stream was reset"));
      this.network.scheduler.after(SNAPSHOT_TIMEOUT_MS, from.process, fail);
      if (this.network.deliversAck()) this.network.carry(toId, from.inbox.id, resolve, fail);
      else fail();
    });
  }

  /** Adds a timeout, because a step never completes if the peer dies during it. */
  #inTime<T>(from: Station, step: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.network.scheduler.after(SNAPSHOT_TIMEOUT_MS, from.process, () =>
        reject(new TransportError("frozen", "the snapshot stream has stalled")),
      );
      step.then(resolve, reject);
    });
  }

  /** Resolves in an event of the peer's process. @throws if the peer is down or has restarted */
  #reach(from: Station, toId: NodeId, same?: Station): Promise<Station> {
    const identityHeader = from.identityHeader();
    return new Promise((resolve, reject) => {
      const fail = (): void => reject(new TransportError("reset", "the stream was reset"));
      this.network.scheduler.after(SNAPSHOT_TIMEOUT_MS, from.process, fail);
      this.network.carry(
        from.inbox.id,
        toId,
        () => {
          const to = this.#stations.get(toId);
          if (to === undefined || (same !== undefined && same !== to)) return fail();
          this.network.scheduler.soon(to.process, () => {
            if (listensTo(to, from.inbox.id, identityHeader)) resolve(to);
            else fail();
          });
        },
        fail,
      );
    });
  }
}

/** An inbox may be full or closed, or its group may not be open. */
function requireRefusal(error: unknown): void {
  if (!(error instanceof RaftNodeError || error instanceof TransportError)) throw error;
}

function listensTo({ inbox, verifyPeer }: Station, from: NodeId, identityHeader: string): boolean {
  return inbox.admits(from) && verifyPeer(from, identityHeader) === undefined;
}

function describeMessage(message: Message): string {
  const { msgType, term, index, logTerm, commit, entries, reject } = message;
  const parts = [`${MessageType[msgType]} t${term}`];
  if (index !== 0n || logTerm !== 0n) parts.push(`at ${index}/${logTerm}`);
  if (entries.length > 0)
    parts.push(`+${entries.length} to ${entries.at(-1)?.index}/${entries.at(-1)?.term}`);
  if (commit !== 0n) parts.push(`commit ${commit}`);
  if (reject) parts.push("reject");
  if (message.snapshot !== undefined) parts.push(`snapshot ${message.snapshot.metadata?.index}`);
  return parts.join(" ");
}
