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
import { type WatchEvent, WatchEvent_Kind } from "../../gen/service_pb.js";
import { sharedFieldEncoder, withEncoder } from "../../rpc/protocols/shared-encoding.js";
import { etcdKeyValue } from "../kv/commands/kv-etcd-range.js";
import type { Work } from "../kv/kv-work.js";

const FRAGMENT_BYTES = 1024 * 1024;
const EVENTS_PER_STEP = 256;
const FRAGMENT_FLAG = toBinary(WatchResponseSchema, create(WatchResponseSchema, { fragment: true }));

const encodeHeader = sharedFieldEncoder(WatchResponseSchema.field.header, ResponseHeaderSchema);
const encodeEvent = sharedFieldEncoder(WatchResponseSchema.field.events, EventSchema);
const translated = new WeakMap<WatchEvent, Event>();

/** The responses of one watch. */
export class EventResponses {
  readonly #encodedId: Uint8Array;

  constructor(
    private readonly watchId: bigint,
    private readonly request: Pick<WatchCreateRequest, "filters" | "fragment">,
  ) {
    this.#encodedId = toBinary(WatchResponseSchema, create(WatchResponseSchema, { watchId }));
  }

  /** Returns one response, several fragments, or nothing if the filters drop every event. */
  *build(header: ResponseHeader, changes: readonly WatchEvent[]): Work<WatchResponse[]> {
    const responses: WatchResponse[] = [];
    let events: Event[] = [];
    let encoded: Uint8Array[] = [];
    let bytes = 0;
    for (const [at, change] of changes.entries()) {
      if (at % EVENTS_PER_STEP === EVENTS_PER_STEP - 1) yield;
      if (!this.#isWanted(change)) continue;
      const event = etcdEvent(change);
      const size = sizeOf(event);
      if (this.request.fragment && bytes > 0 && bytes + size > FRAGMENT_BYTES) {
        responses.push(this.#response(header, events, encoded, true));
        [events, encoded, bytes] = [[], [], 0];
      }
      events.push(event);
      encoded.push(encodeEvent(event));
      bytes += size;
    }
    if (events.length > 0) responses.push(this.#response(header, events, encoded, false));
    return responses;
  }

  #isWanted({ kind }: WatchEvent): boolean {
    const { NODELETE, NOPUT } = WatchCreateRequest_FilterType;
    return !this.request.filters.includes(kind === WatchEvent_Kind.DELETE ? NODELETE : NOPUT);
  }

  /** @param encoded the events, each as a field of the response */
  #response(
    header: ResponseHeader,
    events: Event[],
    encoded: readonly Uint8Array[],
    fragment: boolean,
  ): WatchResponse {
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
    return withEncoder(response, () =>
      Buffer.concat([
        encodeHeader(header),
        this.#encodedId,
        ...(fragment ? [FRAGMENT_FLAG] : []),
        ...encoded,
      ]),
    );
  }
}

function etcdEvent(change: WatchEvent): Event {
  const known = translated.get(change);
  if (known !== undefined) return known;
  const { kind, entry, previous } = change;
  const type = kind === WatchEvent_Kind.DELETE ? Event_EventType.DELETE : Event_EventType.PUT;
  const event: Event = { $typeName: "mvccpb.Event", type };
  if (entry !== undefined) event.kv = etcdKeyValue(entry.key, entry);
  if (previous !== undefined) event.prevKv = etcdKeyValue(previous.key, previous);
  translated.set(change, event);
  return event;
}

function sizeOf({ kv, prevKv }: Event): number {
  return (
    (kv?.key.length ?? 0) + (kv?.value.length ?? 0) + (prevKv?.key.length ?? 0) + (prevKv?.value.length ?? 0)
  );
}
