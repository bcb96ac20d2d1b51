// Mistakes that an embedder can make once in the model. Each returns false if the node offers no chance for it now.

import { type Entry, MessageType, newMessage, type Ready } from "../../../../src/raft/core/index.js";
import { change } from "../../../support/conf-changes.js";
import { bytes } from "../../../support/test-node.js";
import type { Loop } from "./loop.js";
import { isLeader, type Model } from "./model.js";

type Mistake = (loop: Loop, model: Model) => boolean;

/** A mistake with the next Ready to store, if that has this many entries. */
function withReady(entries: number, make: (ready: Ready, loop: Loop, model: Model) => void): Mistake {
  return (loop, model) => {
    const [ready] = loop.toStore;
    if (ready === undefined || ready.entries.length < entries) return false;
    make(ready, loop, model);
    return true;
  };
}

/** Notes a mistake with Readys that repeat or replace entries. The core checks only the last entry of a Ready, and only once. */
function noteOverlap(readys: readonly Ready[], { disk }: Loop, model: Model): void {
  let last = disk.storage.lastIndex();
  for (const { index } of readys.flatMap(({ entries }) => entries)) {
    if (index <= last) model.count("overlap");
    last = index;
  }
}

function storesOnly(select: (entries: readonly Entry[]) => readonly Entry[]): Mistake {
  return withReady(2, (ready, loop, model) => {
    noteOverlap([ready], loop, model);
    loop.toStore[0] = { ...ready, entries: select(ready.entries) };
  });
}

function when(isPossible: (loop: Loop) => boolean, make: (loop: Loop, model: Model) => void): Mistake {
  return (loop, model) => {
    if (!isPossible(loop)) return false;
    make(loop, model);
    return true;
  };
}

function viaJson<T>(value: T): T {
  const json = JSON.stringify(value, (_, field) => (typeof field === "bigint" ? Number(field) : field));
  return JSON.parse(json);
}

export const MISTAKES: Readonly<Record<string, Mistake>> = {
  "advances a Ready before storing it": withReady(1, (ready, loop, model) => {
    loop.raft.advanceAppendAsync(ready);
    model.propose(loop);
  }),
  "reports a Ready as durable before storing it": withReady(1, ({ number }, { raft }) =>
    raft.onPersistReady(number),
  ),
  "reports a Ready that does not exist yet": withReady(0, ({ number }, { raft }) =>
    raft.onPersistReady(number + 9),
  ),
  "stores a Ready twice": withReady(1, (ready, { disk }) => disk.store(ready)),
  "stores no entries": storesOnly(() => []),
  "omits the first entry": storesOnly((entries) => entries.slice(1)),
  "omits the last entry": storesOnly((entries) => entries.slice(0, -1)),
  "stores entries backwards": storesOnly((entries) => [...entries].reverse()),
  "stores entries that went through JSON": storesOnly(viaJson),
  "stores Readys out of order": when(
    ({ toStore }) => toStore.filter(({ entries }) => entries.length > 0).length > 1,
    (loop, model) => {
      noteOverlap(loop.toStore, loop, model);
      loop.toStore.reverse();
    },
  ),
  "does not store a snapshot": when(
    ({ toStore }) => toStore[0]?.snapshot !== undefined,
    (loop) => {
      loop.toStore = loop.toStore.map((ready) => ({ ...ready, snapshot: undefined }));
    },
  ),
  "compacts as in raft-rs": when(
    ({ disk, saved }) => disk.storage.lastIndex() > saved,
    ({ disk, saved }) => disk.compact(saved + 1n),
  ),
  "reports the commit index as applied": when(
    ({ raft, applied }) => raft.status().hardState.commit > applied,
    ({ raft }) => raft.advanceApplyTo(raft.status().hardState.commit),
  ),
  "restarts with a state from before its last snapshot": when(
    ({ applied, disk }) => applied > 1n && applied + 1n < disk.storage.firstIndex(),
    (loop) => loop.restart(loop.applied),
  ),
  "applies a membership change when proposing it": (loop) => {
    if (!isLeader(loop) || !loop.raft.proposeConfChange(bytes(""), change("v4 l5")).accepted) return false;
    loop.raft.applyConfChange(change("v4 l5"));
    return true;
  },
  "steps the messages of other nodes": ({ raft }, { wire }) => {
    for (const message of wire) if (message.term > 0n) raft.step(message);
    return wire.length > 3;
  },
  "sends messages as JSON": (_, { wire }) => {
    if (wire.every(({ entries }) => entries.length === 0)) return false;
    wire.push(...wire.splice(0).map(viaJson));
    return true;
  },
  "steps acknowledgements from a group with a longer log": when(isLeader, ({ raft }) => {
    const { hardState, lastIndex, confState } = raft.status();
    for (const from of confState.voters) {
      raft.step(
        newMessage(MessageType.MsgAppendResponse, raft.id, {
          from,
          term: hardState.term,
          index: lastIndex + 9n,
        }),
      );
    }
  }),
};
