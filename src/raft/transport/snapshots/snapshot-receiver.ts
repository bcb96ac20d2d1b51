// Receives snapshots: reads the header, writes the chunks to a file, verifies the body, and only then passes the MsgSnapshot
// to the node. An interrupted stream leaves its data on disk for the next attempt to resume.

import { create } from "@bufbuild/protobuf";
import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import type { SnapshotDescriptor } from "../../../gen/records/raft_pb.js";
import {
  type InstallSnapshotRequest,
  type InstallSnapshotResponse,
  InstallSnapshotResponseSchema,
  type SnapshotHeader,
} from "../../../gen/service_pb.js";
import { StallWatch } from "../../../rpc/sessions/stall-watch.js";
import { describeError, TransportError } from "../../../rpc/transport-errors.js";
import type { Clock } from "../../../util/clock.js";
import type { Logger } from "../../../util/logger.js";
import type { NodeId } from "../../core/types.js";
import type { SnapshotReceiver } from "../../runtime/ports/snapshot-store.js";
import { groupField } from "../headers.js";
import type { TransportLimits } from "../limits.js";
import { requireMember, type Sender } from "../peers/admission.js";
import type { GroupTask, OpenGroup, OpenGroups } from "../peers/open-groups.js";
import { toPeerError } from "../peers/peer-errors.js";
import type { UnknownGroups } from "../peers/unknown-groups.js";
import type { ReceivedRpc } from "../transport-metrics.js";
import { decodeMessage, EnvelopeError } from "../wire/envelope.js";
import { bodyOf, isSmall } from "./snapshot-descriptor.js";

export interface IncomingSnapshotsOptions {
  readonly id: NodeId;
  readonly clusterId: string;
  readonly groups: OpenGroups;
  readonly unknownGroups: UnknownGroups;
  readonly logger: Logger;
  readonly clock: Clock;
  readonly limits: TransportLimits;
}

interface IncomingSnapshot extends GroupTask {
  readonly group: OpenGroup;
  readonly snapshotId: string;
  readonly isSmall: boolean;
}

/** One InstallSnapshot call. */
interface IncomingStream {
  readonly parts: AsyncIterator<InstallSnapshotRequest>;
  readonly sender: Sender;
  readonly watch: StallWatch;
  readonly counted: ReceivedRpc;
}

export class IncomingSnapshots {
  readonly #options: IncomingSnapshotsOptions;
  /** The streams in flight. Each file has only one writer. */
  readonly #active = new Set<IncomingSnapshot>();
  /** The last damaged snapshot of each group. Its sender keeps offering it, and would transfer the whole body each time. */
  readonly #refused = new WeakMap<OpenGroup, { readonly snapshotId: string; readonly error: Error }>();

  constructor(options: IncomingSnapshotsOptions) {
    this.#options = options;
  }

  /**
   * Serves one InstallSnapshot call of an admitted sender.
   * @throws ConnectError. The data received so far stays on disk, unless it is damaged.
   */
  async receive(
    stream: AsyncIterable<InstallSnapshotRequest>,
    sender: Sender,
    signal: AbortSignal,
    counted: ReceivedRpc,
  ): Promise<InstallSnapshotResponse> {
    const { clock, limits } = this.#options;
    counted.begin();
    const watch = new StallWatch(clock, limits.snapshotStallMs, signal);
    const parts = stream[Symbol.asyncIterator]();
    try {
      const first = await watch.guard(parts.next());
      const header = first.done === true ? undefined : first.value.part;
      if (header?.case !== "header") {
        throw new EnvelopeError("malformed", "the first part of a snapshot stream must be its header");
      }
      const receivedBytes = await this.#afterHeader(header.value, { parts, sender, watch, counted });
      counted.end();
      return create(InstallSnapshotResponseSchema, {
        receivedBytes: BigInt(receivedBytes),
        readsReceipts: true,
      });
    } catch (error) {
      const peerError = toPeerError(error);
      counted.end(peerError);
      throw peerError;
    } finally {
      watch.stop();
    }
  }

  async #afterHeader(header: SnapshotHeader, stream: IncomingStream): Promise<number> {
    const { sender, counted } = stream;
    const { id, clusterId, groups, unknownGroups, limits } = this.#options;
    const group = groups.find(header.groupId);
    if (group !== undefined) requireMember(sender.id, group.inbox, clusterId);
    const message = decodeMessage(header.message, {
      self: id,
      sender: sender.id,
      maxMessageBytes: limits.maxMessageBytes,
    });
    if (message.msgType !== MessageType.MsgSnapshot) {
      throw new EnvelopeError("malformed", "the header of a snapshot stream must hold a MsgSnapshot");
    }
    if (group === undefined) throw unknownGroups.reject(header.groupId, [message], sender.id);
    const descriptor = bodyOf(message, limits.maxSnapshotBytes);
    if (descriptor === undefined) {
      if (!header.probe) {
        group.inbox.step([message]);
        counted.took(1);
      }
      return 0;
    }
    const leave = await this.#enter(group, descriptor, stream);
    try {
      const refused = this.#refused.get(group);
      if (refused?.snapshotId === descriptor.snapshotId) throw refused.error;
      return header.probe
        ? await receivedSoFar(group, descriptor)
        : await this.#receiveBody(group, message, descriptor, stream);
    } finally {
      leave();
    }
  }

  /** Aborts and waits for any earlier stream of the same file. A sender restarts only when it has lost its stream. */
  async #enter(
    group: OpenGroup,
    descriptor: SnapshotDescriptor,
    { sender, watch }: IncomingStream,
  ): Promise<() => void> {
    const { snapshotId } = descriptor;
    const small = isSmall(descriptor);
    for (let earlier = this.#find(group, snapshotId); earlier !== undefined;) {
      earlier.abort(new TransportError("stopped", "the sender has started this snapshot again"));
      await watch.guard(earlier.ended);
      earlier = this.#find(group, snapshotId);
      // The stream may have ended because the group is closing, and its files must not be touched after that.
      requireMember(sender.id, group.inbox, this.#options.clusterId);
    }
    const { maxSnapshotReceives } = this.#options.limits;
    if ([...this.#active].filter((each) => each.isSmall === small).length >= maxSnapshotReceives) {
      throw new TransportError(
        "busy",
        `${maxSnapshotReceives} snapshots are already being received: retry later`,
      );
    }
    let leave: () => void = () => {};
    const ended = new Promise<void>((resolve) => {
      leave = () => {
        this.#active.delete(incoming);
        group.tasks.delete(incoming);
        resolve();
      };
    });
    const abort = (reason: TransportError): void => watch.abort(reason);
    const incoming = { group, snapshotId, isSmall: small, abort, ended };
    this.#active.add(incoming);
    group.tasks.add(incoming);
    return leave;
  }

  #find(group: OpenGroup, snapshotId: string): IncomingSnapshot | undefined {
    return [...this.#active].find((each) => each.group === group && each.snapshotId === snapshotId);
  }

  async #receiveBody(
    group: OpenGroup,
    message: Message,
    descriptor: SnapshotDescriptor,
    stream: IncomingStream,
  ): Promise<number> {
    const { id, inbox, snapshots } = group;
    const { logger } = this.#options;
    const fields = {
      peer: stream.sender.id.toString(),
      ...groupField(id),
      snapshot: descriptor.snapshotId,
      sizeBytes: Number(descriptor.sizeBytes),
    };
    const receiver = await snapshots.receive(descriptor);
    try {
      await this.#writeChunks(receiver, descriptor, stream);
    } catch (error) {
      await receiver.suspend();
      logger.warn(
        { ...fields, receivedBytes: receiver.receivedBytes, error: describeError(error) },
        "receiving a snapshot was interrupted: the sender resumes it",
      );
      throw error;
    }
    // This continues if the sender stops waiting, or a large body would never be accepted.
    await receiver.finish(async (body) => {
      const damage = await inbox.findSnapshotDamage?.(body);
      if (damage === undefined) return;
      const problem = `node ${fields.peer} sent a damaged snapshot, which was refused`;
      const error = new EnvelopeError("malformed", `${problem} (${damage})`);
      this.#refused.set(group, { snapshotId: descriptor.snapshotId, error });
      const advice = `transfer leadership to another voter, and check the disk of node ${fields.peer}`;
      logger.error({ ...fields, damage, needsAction: true }, `${problem}: ${advice}`);
      throw error;
    });
    logger.info(fields, "received a snapshot");
    inbox.step([message]);
    stream.counted.took(1);
    return Number(descriptor.sizeBytes);
  }

  async #writeChunks(
    receiver: SnapshotReceiver,
    descriptor: SnapshotDescriptor,
    { parts, watch, counted }: IncomingStream,
  ): Promise<void> {
    const size = Number(descriptor.sizeBytes);
    let offset = receiver.receivedBytes;
    for (;;) {
      const next = await watch.guard(parts.next());
      if (next.done === true) break;
      const part = next.value.part;
      if (part.case !== "chunk") {
        throw new EnvelopeError("malformed", "after its header a snapshot stream holds chunks only");
      }
      const { data } = part.value;
      counted.arrived(data.length);
      if (part.value.offset !== BigInt(offset)) {
        throw new EnvelopeError(
          "malformed",
          `a chunk at ${part.value.offset} arrived where ${offset} was expected`,
        );
      }
      if (offset + data.length > size) {
        throw new EnvelopeError(
          "tooLarge",
          `the body exceeds the ${size} bytes that its descriptor announced`,
        );
      }
      await receiver.write(offset, data);
      offset += data.length;
      watch.moved();
    }
    if (offset !== size) {
      throw new EnvelopeError("malformed", `the stream ended at ${offset} of ${size} bytes`);
    }
  }
}

async function receivedSoFar({ snapshots }: OpenGroup, descriptor: SnapshotDescriptor): Promise<number> {
  const receiver = await snapshots.receive(descriptor);
  await receiver.suspend();
  return receiver.receivedBytes;
}
