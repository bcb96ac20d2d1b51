// Builds the responses that carry the events of etcd's Watch service. An event is translated and encoded once, however many
// watches receive it.

import { create, toBinary } from "@bufbuild/protobuf";
import { type Event, Event_EventType, EventSchema } from "../../gen/etcd/kv_pb.js";
import {
  type ResponseHeader,
  ResponseHeaderSchema,
  type WatchCreateRequest,
  WatchCreateRequest_FilterType,
  type WatchResponse,
  WatchResponseSchema,
} from "../../gen/etcd/rpc_pb.js";
import { type WatchEvent, WatchEvent_Kind } from "../../gen/raftnode/kv_pb.js";
import { NO_BYTES } from "../../raft/core/messages.js";
import { sharedFieldEncoder, withEncoder } from "../../rpc/protocols/shared-encoding.js";
import { ByteChain, coalesced } from "../../rpc/wire/byte-chain.js";
import { encodeMessage } from "../../util/protobuf/codec.js";
import type { Work } from "../../util/work.js";
import { etcdKeyValue } from "../kv/commands/kv-etcd-range.js";

/** etcd keeps fragments below its request limit plus this. */
const GRPC_OVERHEAD_BYTES = 512 * 1024;
/** An upper bound for the fields of a response other than its events. */
const HEAD_BYTES = 64;
const EVENTS_PER_STEP = 256;
/** The events of a larger revision are not cached, because growing a WeakMap of that size blocks the event loop. */
const MAX_SHARED_EVENTS = 16_384;
const FRAGMENT_FLAG = toBinary(WatchResponseSchema, create(WatchResponseSchema, { fragment: true }));

const encodeHeader = sharedFieldEncoder(WatchResponseSchema.field.header, ResponseHeaderSchema);
const encodeEvent = sharedFieldEncoder(WatchResponseSchema.field.events, EventSchema);
const completeBatches = new WeakMap<readonly WatchEvent[], Batch>();
const translated = new WeakMap<WatchEvent, Event>();

/** The events of one response, and their encoding as its fields. */
interface Batch {
  readonly events: Event[];
  readonly encoded: ByteChain;
}

/** The responses of one watch. */
export class EventResponses {
  readonly #encodedId: Uint8Array;
  readonly #fragmentBytes: number;

  /** @param maxRequestBytes determines the size of fragments, as in etcd */
  constructor(
    private readonly watchId: bigint,
    private readonly request: Pick<WatchCreateRequest, "filters" | "fragment">,
    maxRequestBytes: number,
  ) {
    this.#encodedId = toBinary(WatchResponseSchema, create(WatchResponseSchema, { watchId }));
    this.#fragmentBytes = request.fragment
      ? maxRequestBytes + GRPC_OVERHEAD_BYTES - HEAD_BYTES
      : Number.POSITIVE_INFINITY;
  }

  /** Returns the response if another watch has already translated these changes, and this one needs the same. */
  reuse(header: ResponseHeader, changes: readonly WatchEvent[]): WatchResponse[] | undefined {
    const batch = this.request.filters.length === 0 ? completeBatches.get(changes) : undefined;
    if (batch === undefined || batch.encoded.length >= this.#fragmentBytes) return undefined;
    return [this.#response(header, batch, false)];
  }

  /** Returns one response, several fragments, or nothing if the filters drop every event. */
  *build(header: ResponseHeader, changes: readonly WatchEvent[]): Work<WatchResponse[]> {
    const responses: WatchResponse[] = [];
    let events: Event[] = [];
    let fields: Uint8Array[] = [];
    let bytes = 0;
    const isShared = changes.length <= MAX_SHARED_EVENTS;
    for (const [at, change] of changes.entries()) {
      if (at % EVENTS_PER_STEP === EVENTS_PER_STEP - 1) yield;
      if (!this.#isWanted(change)) continue;
      const event = isShared ? sharedEvent(change) : etcdEvent(change);
      const field = isShared ? encodeEvent(event) : encodeMessage(WatchResponseSchema, { events: [event] });
      if (bytes > 0 && bytes + field.length >= this.#fragmentBytes) {
        responses.push(this.#response(header, { events, encoded: yield* chainOf(fields) }, true));
        events = [];
        fields = [];
        bytes = 0;
      }
      events.push(event);
      fields.push(field);
      bytes += field.length;
    }
    if (events.length === 0) return responses;
    const batch = { events, encoded: yield* chainOf(fields) };
    if (events.length === changes.length) completeBatches.set(changes, batch);
    return [...responses, this.#response(header, batch, false)];
  }

  #isWanted({ kind }: WatchEvent): boolean {
    const { NODELETE, NOPUT } = WatchCreateRequest_FilterType;
    return !this.request.filters.includes(kind === WatchEvent_Kind.DELETE ? NODELETE : NOPUT);
  }

  #response(header: ResponseHeader, { events, encoded }: Batch, fragment: boolean): WatchResponse {
    const response: WatchResponse = {
      $typeName: "etcdserverpb.WatchResponse",
      header,
      watchId: this.watchId,
      created: false,
      canceled: false,
      compactRevision: 0n,
      cancelReason: "",
      fragment,
      events,
    };
    return withEncoder(
      response,
      () =>
        new ByteChain([
          encodeHeader(header),
          this.#encodedId,
          fragment ? FRAGMENT_FLAG : NO_BYTES,
          ...encoded.pieces,
        ]),
    );
  }
}

function* chainOf(fields: readonly Uint8Array[]): Work<ByteChain> {
  const pieces: Uint8Array[] = [];
  for (const piece of coalesced(fields)) if (pieces.push(piece) > 1) yield;
  return new ByteChain(pieces);
}

function sharedEvent(change: WatchEvent): Event {
  const event = translated.get(change) ?? etcdEvent(change);
  translated.set(change, event);
  return event;
}

function etcdEvent({ kind, entry, previous }: WatchEvent): Event {
  const type = kind === WatchEvent_Kind.DELETE ? Event_EventType.DELETE : Event_EventType.PUT;
  const event: Event = { $typeName: "mvccpb.Event", type };
  if (entry !== undefined) event.kv = etcdKeyValue(entry.key, entry);
  if (previous !== undefined) event.prevKv = etcdKeyValue(previous.key, previous);
  return event;
}
