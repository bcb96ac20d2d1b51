// The receiving side of the network for a process: PlacementCenterService. Each request is fully validated before a group sees it,
// and a group accepts either all or none of its messages in an envelope.

import { create } from "@bufbuild/protobuf";
import type { ConnectRouter, HandlerContext } from "@connectrpc/connect";
import type { NodeId } from "../core/types.js";
import { type Message, MessageType } from "../gen/eraftpb_pb.js";
import {
  type GroupRejection,
  PlacementCenterService,
  type SendRaftMessageRequest,
  type SendRaftMessageResponse,
  SendRaftMessageResponseSchema,
} from "../gen/service_pb.js";
import type { Clock, Logger } from "../node/ports.js";
import { withEncoder } from "../rpc/protocols/shared-encoding.js";
import { maxRequestBytes, type TransportLimits, transportLimits } from "./limits.js";
import type { Sender } from "./peers/admission.js";
import { requireMember } from "./peers/admission.js";
import { groupRejection } from "./peers/group-rejections.js";
import type { OpenGroups } from "./peers/open-groups.js";
import { toPeerError } from "./peers/peer-errors.js";
import { SenderChecks, type SenderChecksOptions } from "./peers/sender-checks.js";
import { type OpenUnknownGroup, UnknownGroups } from "./peers/unknown-groups.js";
import { bodyOf } from "./snapshots/snapshot-descriptor.js";
import { IncomingSnapshots } from "./snapshots/snapshot-receiver.js";
import { ReceivedMetrics } from "./transport-metrics.js";
import { decodeMessage, EnvelopeError } from "./wire/envelope.js";

export interface HostServiceOptions extends SenderChecksOptions {
  readonly logger: Logger;
  readonly clock: Clock;
  readonly limits?: Partial<TransportLimits> | undefined;
  /** Counts received calls. Pass the same object to the sending side, whose `metrics()` reports it. */
  readonly received?: ReceivedMetrics | undefined;
  /** The open groups of the sending side. */
  readonly groups: OpenGroups;
  /** Called when a peer sends messages to a group that is not open here. Default: the messages are dropped. */
  readonly onUnknownGroup?: OpenUnknownGroup | undefined;
}

/** Returns the routes that serve peers for all groups. Pass them to `listenHttp2`, which also serves the exchanges that peers use. */
export function hostRoutes(options: HostServiceOptions): (router: ConnectRouter) => void {
  const service = new HostService(options, transportLimits(options.limits));
  return (router) => service.mount(router);
}

const NO_BYTES = new Uint8Array();
const ALL_ACCEPTED = withEncoder(create(SendRaftMessageResponseSchema), () => NO_BYTES);

class HostService {
  readonly #options: HostServiceOptions;
  readonly #limits: TransportLimits;
  readonly #checks: SenderChecks;
  readonly #incomingSnapshots: IncomingSnapshots;
  readonly #unknownGroups: UnknownGroups;
  readonly #received: ReceivedMetrics;

  constructor(options: HostServiceOptions, limits: TransportLimits) {
    this.#options = options;
    this.#limits = limits;
    this.#received = options.received ?? new ReceivedMetrics();
    this.#checks = new SenderChecks(options, this.#received);
    this.#unknownGroups = new UnknownGroups(options.onUnknownGroup);
    this.#incomingSnapshots = new IncomingSnapshots({
      ...options,
      limits,
      unknownGroups: this.#unknownGroups,
    });
  }

  mount(router: ConnectRouter): void {
    const { sendRaftMessage, installSnapshot } = PlacementCenterService.method;
    const maxBytes = maxRequestBytes(this.#limits);
    const limits = { readMaxBytes: maxBytes, writeMaxBytes: maxBytes, isPeerTraffic: true };
    router.rpc(sendRaftMessage, (request, context) => this.#sendRaftMessage(request, context), limits);
    router.rpc(
      installSnapshot,
      async (parts, context) => {
        const sender = this.#checks.admit(context, undefined);
        const counted = this.#received.from(sender.id).installSnapshot;
        return await this.#incomingSnapshots.receive(parts, sender, context.signal, counted);
      },
      limits,
    );
  }

  #sendRaftMessage(request: SendRaftMessageRequest, context: HandlerContext): SendRaftMessageResponse {
    const { message: own, groups } = request;
    const isOwnAlone = groups.length === 0 && own.length > 0;
    const { groups: open } = this.#options;
    const sender = this.#checks.admit(context, isOwnAlone ? open.find(0n)?.inbox : undefined);
    const { sendRaftMessage: counted } = this.#received.from(sender.id);
    counted.begin();
    for (const bytes of own) counted.arrived(bytes.length);
    for (const { message } of groups) for (const bytes of message) counted.arrived(bytes.length);
    try {
      this.#requireFewMessages(request);
      // Older senders check only whether the call has failed.
      if (isOwnAlone) {
        counted.took(this.#take(0n, own, sender));
        counted.end();
        return ALL_ACCEPTED;
      }
    } catch (error) {
      const peerError = toPeerError(error);
      counted.end(peerError);
      throw peerError;
    }
    const rejected: GroupRejection[] = [];
    for (const { groupId, message } of [{ groupId: 0n, message: own }, ...groups]) {
      if (message.length === 0) continue;
      try {
        counted.took(this.#take(groupId, message, sender));
      } catch (error) {
        const peerError = toPeerError(error);
        counted.refuse(peerError);
        rejected.push(groupRejection(groupId, peerError));
      }
    }
    counted.end();
    return create(SendRaftMessageResponseSchema, { rejected });
  }

  /** Returns how many messages the group accepted. @throws the error for the sender */
  #take(groupId: bigint, encoded: readonly Uint8Array[], sender: Sender): number {
    const group = this.#options.groups.find(groupId);
    if (group !== undefined) requireMember(sender.id, group.inbox, this.#options.clusterId);
    const messages = this.#decodeAll(encoded, sender.id);
    if (group === undefined) throw this.#unknownGroups.reject(groupId, messages, sender.id);
    group.inbox.step(messages);
    return messages.length;
  }

  #requireFewMessages({ message: own, groups }: SendRaftMessageRequest): void {
    // Twice the local limit, so that different settings do not split a cluster.
    const maxMessages = 2 * this.#limits.maxEnvelopeMessages;
    const messages = groups.reduce((sum, { message }) => sum + message.length, own.length);
    if (Math.max(messages, groups.length) <= maxMessages) return;
    throw new EnvelopeError(
      "tooLarge",
      `an envelope of ${messages} messages exceeds the limit of ${maxMessages}`,
    );
  }

  #decodeAll(encoded: readonly Uint8Array[], sender: NodeId): Message[] {
    const { maxMessageBytes, maxSnapshotBytes } = this.#limits;
    const expect = { self: this.#options.id, sender, maxMessageBytes };
    return encoded.map((bytes) => {
      const message = decodeMessage(bytes, expect);
      if (message.msgType === MessageType.MsgSnapshot && bodyOf(message, maxSnapshotBytes) !== undefined) {
        throw new EnvelopeError(
          "malformed",
          "a MsgSnapshot with a body must be sent through InstallSnapshot",
        );
      }
      return message;
    });
  }
}
