// Translates the store's events into those of etcd's API.

import { type Event, Event_EventType } from "../../gen/etcd/kv_pb.js";
import { type WatchCreateRequest, WatchCreateRequest_FilterType } from "../../gen/etcd/rpc_pb.js";
import { type WatchEvent, WatchEvent_Kind } from "../../gen/service_pb.js";
import { etcdKeyValue } from "../kv/commands/kv-etcd-range.js";

const FRAGMENT_BYTES = 1024 * 1024;

/** Returns the events that pass the watch's filters, with one list for each response. */
export function etcdEvents(changes: readonly WatchEvent[], request: WatchCreateRequest): Event[][] {
  const events = changes.filter((change) => isWanted(change, request)).map(etcdEvent);
  if (events.length === 0) return [];
  return request.fragment ? fragmentsOf(events) : [events];
}

function etcdEvent({ kind, entry, previous }: WatchEvent): Event {
  const type = kind === WatchEvent_Kind.DELETE ? Event_EventType.DELETE : Event_EventType.PUT;
  const event: Event = { $typeName: "mvccpb.Event", type };
  if (entry !== undefined) event.kv = etcdKeyValue(entry.key, entry);
  if (previous !== undefined) event.prevKv = etcdKeyValue(previous.key, previous);
  return event;
}

function isWanted({ kind }: WatchEvent, { filters }: WatchCreateRequest): boolean {
  const filter =
    kind === WatchEvent_Kind.DELETE
      ? WatchCreateRequest_FilterType.NODELETE
      : WatchCreateRequest_FilterType.NOPUT;
  return !filters.includes(filter);
}

function fragmentsOf(events: readonly Event[]): Event[][] {
  const fragments: Event[][] = [[]];
  let bytes = 0;
  for (const event of events) {
    const size = [event.kv, event.prevKv].reduce(
      (sum, kv) => sum + (kv?.key.length ?? 0) + (kv?.value.length ?? 0),
      0,
    );
    if (bytes > 0 && bytes + size > FRAGMENT_BYTES) {
      fragments.push([]);
      bytes = 0;
    }
    fragments.at(-1)?.push(event);
    bytes += size;
  }
  return fragments;
}
