// One process of the resize scenario. It writes unique words to random groups, and reports each acknowledged one to its parent.

import { setTimeout as sleep } from "node:timers/promises";
import { MemoryStateMachine, startRaftHost } from "../../dist/index.js";

const WRITERS = 2;
const WRITE_PAUSE_MS = 100;
const CREATED_AT_ONCE = 50;

class Words {
  words = [];
  apply(command) {
    this.words.push(Buffer.from(command).toString());
    return new Uint8Array();
  }
  snapshot() {
    return Buffer.from(JSON.stringify(this.words));
  }
  restore(bytes) {
    this.words = JSON.parse(Buffer.from(bytes).toString() || "[]");
  }
}

const { groups, ...options } = JSON.parse(process.argv[2]);
const host = await startRaftHost({
  ...options,
  clusterId: "resize",
  // Five processes share this machine, so they tick at half the usual rate.
  electionTimeoutMs: 2_000,
  group: () => ({ tickIntervalMs: 200, stateMachine: () => new MemoryStateMachine(new Words()) }),
  transportLimits: { maxSnapshotSends: 4, maxSnapshotReceives: 16 },
});
void host.fatal.then((error) => {
  console.error(`process ${host.id} failed`, error);
  process.exit(1);
});

const ids = Array.from({ length: groups }, (_, at) => at + 1);
let isWriting = false;
let written = 0;

async function write() {
  while (isWriting) {
    const group = 1 + Math.floor(Math.random() * groups);
    written += 1;
    const word = `${host.id}-${written}`;
    const startedMs = performance.now();
    // A write may fail while its replica is moved away. Only acknowledged writes must survive.
    const result = await host
      .group(group)
      ?.write(word)
      .catch(() => undefined);
    if (result !== undefined) process.send({ group, word, ms: performance.now() - startedMs });
    await sleep(WRITE_PAUSE_MS);
  }
}

async function forEachGroup(work) {
  const waiting = ids.values();
  const next = async () => {
    for (const id of waiting) await work(id);
  };
  await Promise.all(Array.from({ length: CREATED_AT_ONCE }, next));
}

let writers = [];
const requests = {
  create: () => forEachGroup((id) => host.createGroup({ id, replicas: 3, deadlineMs: 60_000 })),
  write: () => {
    isWriting = true;
    writers = Array.from({ length: WRITERS }, write);
  },
  stopWriting: async () => {
    isWriting = false;
    await Promise.all(writers);
  },
  replicas: () => host.groups().length,
  read: async () => {
    const words = {};
    await forEachGroup(async (id) => {
      words[id] = await host.group(id)?.read(({ state }) => state.words, { deadlineMs: 60_000 });
    });
    return words;
  },
};

process.on("disconnect", () => process.exit(0));
process.on("message", async (name) => process.send({ response: (await requests[name]()) ?? null }));
process.send({ response: null });
