// The receiving side of the network for a process: PlacementCenterService. Each request is fully validated before a group sees it,
// and a group accepts either all or none of its messages in an envelope.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, type ConnectRouter, type HandlerContext } from "@connectrpc/connect";
import { type Message, MessageType } from "../../gen/eraftpb_pb.js";
import {
  type GroupRejection,
  GroupRejectionSchema,
  PlacementCenterService,
  type SendRaftMessageRequest,
  type SendRaftMessageResponse,
  SendRaftMessageResponseSchema,
  type StreamRaftMessagesRequest,
  type StreamRaftMessagesResponseSchema,
} from "../../gen/service_pb.js";
import type { MessageHandler } from "../../rpc/calls/route-table.js";
import { callErrorOf } from "../../rpc/wire/call-error.js";
import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import { messageOf } from "../../util/thrown.js";
import type { NodeId } from "../core/types.js";
import { CLUSTER_HEADER } from "./headers.js";
import { maxRequestBytes, type TransportLimits, transportLimits } from "./limits.js";
import { requireMember, type Sender } from "./peers/admission.js";
import type { OpenGroups } from "./peers/open-groups.js";
import { toPeerError } from "./peers/peer-errors.js";
import { SenderChecks, type SenderChecksOptions } from "./peers/sender-checks.js";
import { type OpenUnknownGroup, UnknownGroups } from "./peers/unknown-groups.js";
import { bodyOf } from "./snapshots/snapshot-descriptor.js";
import { IncomingSnapshots } from "./snapshots/snapshot-receiver.js";
import { ReceivedMetrics } from "./transport-metrics.js";
import { decodeMessage, EnvelopeError } from "./wire/envelope.js";

/** A sender repeats a rejected envelope at every tick. */
const WARN_EVERY_MS = 60_000;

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

/** Returns the routes that serve peers for all groups. Pass them to `listenHttp2`, which also serves the streams that peers prefer. */
export function hostRoutes(options: HostServiceOptions): (router: ConnectRouter) => void {
  const service = new HostService(options, transportLimits(options.limits));
  return (router) => service.mount(router);
}

const ALL_ACCEPTED = create(SendRaftMessageResponseSchema);

class HostService {
  readonly #options: HostServiceOptions;
  readonly #limits: TransportLimits;
  readonly #checks: SenderChecks;
  readonly #incomingSnapshots: IncomingSnapshots;
  readonly #unknownGroups: UnknownGroups;
  readonly #received: ReceivedMetrics;
  readonly #foreignSenders: ForeignSenders;

  constructor(options: HostServiceOptions, limits: TransportLimits) {
    this.#options = options;
    this.#limits = limits;
    this.#received = options.received ?? new ReceivedMetrics();
    this.#checks = new SenderChecks(options, this.#received);
    this.#foreignSenders = new ForeignSenders(options);
    this.#unknownGroups = new UnknownGroups(options.onUnknownGroup);
    this.#incomingSnapshots = new IncomingSnapshots({
      ...options,
      limits,
      unknownGroups: this.#unknownGroups,
    });
  }

  mount(router: ConnectRouter): void {
    const { sendRaftMessage, streamRaftMessages, installSnapshot } = PlacementCenterService.method;
    const maxBytes = maxRequestBytes(this.#limits);
    const limits = { readMaxBytes: maxBytes, writeMaxBytes: maxBytes, isPeerTraffic: true };
    router.rpc(
      sendRaftMessage,
      (request, context) => this.#sendRaftMessage(request, context, this.#identify(request, context)),
      limits,
    );
    const forStream = { ...limits, handleMessages: (context: HandlerContext) => this.#openStream(context) };
    router.rpc(streamRaftMessages, refuseStream, forStream);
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

  #identify({ message }: SendRaftMessageRequest, context: HandlerContext): Sender {
    try {
      return this.#checks.identify(context);
    } catch (error) {
      const isAnonymous = message.length > 0 && !context.requestHeader.has(CLUSTER_HEADER);
      if (isAnonymous) this.#foreignSenders.rejectedHeaders(error);
      throw error;
    }
  }

  #openStream(context: HandlerContext): MessageHandler {
    const sender = this.#checks.identify(context);
    let unconfirmed = 0;
    return {
      handle: ({ envelope, confirm }: StreamRaftMessagesRequest) => {
        let rejection: MessageInitShape<typeof StreamRaftMessagesResponseSchema> | undefined;
        if (envelope !== undefined) {
          unconfirmed += 1;
          try {
            const { rejected } = this.#sendRaftMessage(envelope, context, sender);
            if (rejected.length > 0) rejection = { rejected };
          } catch (error) {
            if (!(error instanceof ConnectError)) throw error;
            rejection = { error: callErrorOf(error) };
          }
        }
        if (!confirm && rejection === undefined) return undefined;
        const envelopes = unconfirmed;
        unconfirmed = 0;
        return { ...rejection, envelopes };
      },
    };
  }

  #sendRaftMessage(
    request: SendRaftMessageRequest,
    context: HandlerContext,
    sender: Sender,
  ): SendRaftMessageResponse {
    const { message: own, groups } = request;
    const isOwnAlone = groups.length === 0 && own.length > 0;
    const { groups: open } = this.#options;
    this.#checks.admit(context, isOwnAlone ? open.find(0n)?.inbox : undefined, sender);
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
        rejected.push(
          create(GroupRejectionSchema, { groupId, error: callErrorOf(ConnectError.from(peerError)) }),
        );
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
    const { maxMessageBytes } = this.#limits;
    const expect = { self: this.#options.id, sender, maxMessageBytes };
    return encoded.map((bytes) => {
      const message = decodeMessage(bytes, expect);
      if (message.msgType === MessageType.MsgSnapshot) this.#requireNoBody(message);
      return message;
    });
  }

  #requireNoBody(message: Message): void {
    try {
      if (bodyOf(message, this.#limits.maxSnapshotBytes) === undefined) return;
      throw new EnvelopeError("malformed", "a MsgSnapshot with a body must be sent through InstallSnapshot");
    } catch (error) {
      this.#foreignSenders.rejectedSnapshot(message, error);
      throw error;
    }
  }
}

/** Servers other than our listeners run this instead. They would wait for the endless stream when they shut down. */
function refuseStream(): never {
  throw new ConnectError("this server takes envelopes only through SendRaftMessage", Code.Unimplemented);
}

/**
 * Warns of envelopes that this node rejects because their sender is no RaftNode, such as a loop around RawNode. Otherwise only that
 * sender would learn why this node never joins or catches up.
 */
class ForeignSenders {
  readonly #warnedMs = new Map<string, number>();

  constructor(private readonly parts: { readonly logger: Logger; readonly clock: Clock }) {}

  rejectedHeaders(error: unknown): void {
    this.#warn("rejected Raft messages from a sender that does not name its cluster", {
      problem: messageOf(error),
      remedy: "if it is a member, let it send the headers raft-cluster-id, raft-from and raft-address",
    });
  }

  rejectedSnapshot({ from }: Message, error: unknown): void {
    this.#warn("rejected a snapshot from a leader that is no RaftNode, so this node cannot catch up", {
      peer: from.toString(),
      problem: messageOf(error),
      remedy:
        "RaftNode cannot restore the inline snapshots of a loop around RawNode, or of raft-rs: run the leader's program on " +
        "this node too, or transfer the leadership to a RaftNode",
    });
  }

  #warn(message: string, fields: Readonly<Record<string, string>>): void {
    const { logger, clock } = this.parts;
    const nowMs = clock.nowMs();
    if (nowMs - (this.#warnedMs.get(message) ?? Number.NEGATIVE_INFINITY) < WARN_EVERY_MS) return;
    this.#warnedMs.set(message, nowMs);
    logger.warn({ ...fields, needsAction: true }, message);
  }
}
