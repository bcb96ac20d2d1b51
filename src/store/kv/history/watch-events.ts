// Turns the changes of the history into watch events. Watches share the events of cached changes, and their encoding.

import { create, toBinary } from "@bufbuild/protobuf";
import {
  type WatchEvent,
  WatchEvent_Kind,
  WatchEventSchema,
  type WatchResponse,
  WatchResponseSchema,
} from "../../../gen/raftnode/kv_pb.js";
import { sharedFieldEncoder, withEncoder } from "../../../rpc/protocols/shared-encoding.js";
import { ByteChain } from "../../../rpc/wire/byte-chain.js";
import { keyValue } from "../kv-record.js";
import { BYTES_PER_EVENT, type KvEvent, lacksPrevious } from "./kv-history.js";

const withoutPrevious = new WeakMap<KvEvent, WatchEvent>();
const withPrevious = new WeakMap<KvEvent, WatchEvent>();
const encodeEvent = sharedFieldEncoder(WatchResponseSchema.field.events, WatchEventSchema);

/** Collects the events of one revision, which may be read in several turns. */
export class RevisionEvents {
  events: WatchEvent[] = [];
  #ownBytes = 0;
  #previousBytes = 0;

  /** @param maxPreviousBytes if the previous values exceed it, all of them are omitted; undefined if they are not wanted */
  constructor(
    private readonly revision: bigint,
    private readonly maxPreviousBytes: number | undefined,
  ) {}

  /** The approximate size of the events. */
  get bytes(): number {
    return this.#ownBytes + (this.#previousBytes > (this.maxPreviousBytes ?? 0) ? 0 : this.#previousBytes);
  }

  add(change: KvEvent): void {
    const { maxPreviousBytes } = this;
    const event = sharedEvent(change, this.revision, maxPreviousBytes !== undefined);
    this.#ownBytes += BYTES_PER_EVENT + change.key.length + (change.record?.value.length ?? 0);
    const wasOver = this.#previousBytes > (maxPreviousBytes ?? 0);
    this.#previousBytes += event.previous?.value.length ?? 0;
    this.events.push(wasOver ? omitPrevious(event) : event);
    if (!wasOver && this.#previousBytes > (maxPreviousBytes ?? 0))
      this.events = this.events.map(omitPrevious);
  }
}

export function withSharedEncoding(response: WatchResponse): WatchResponse {
  const { revision, partial, storeId, events } = response;
  return withEncoder(response, () => {
    const head = toBinary(WatchResponseSchema, create(WatchResponseSchema, { revision, partial, storeId }));
    return new ByteChain([head, ...events.map(encodeEvent)]);
  });
}

function sharedEvent(change: KvEvent, revision: bigint, wantsPrevious: boolean): WatchEvent {
  const cache = wantsPrevious ? withPrevious : withoutPrevious;
  const known = cache.get(change);
  if (known !== undefined) return known;
  const { key, record, previous } = change;
  const event = create(WatchEventSchema, {
    kind: record === undefined ? WatchEvent_Kind.DELETE : WatchEvent_Kind.SET,
    entry: record === undefined ? { key, modRevision: revision } : keyValue(key, record),
    previousOmitted: wantsPrevious && lacksPrevious(change),
  });
  if (wantsPrevious && previous !== undefined) event.previous = keyValue(key, previous);
  cache.set(change, event);
  return event;
}

function omitPrevious(event: WatchEvent): WatchEvent {
  const { kind, entry, previous } = event;
  return previous === undefined ? event : create(WatchEventSchema, { kind, entry, previousOmitted: true });
}
