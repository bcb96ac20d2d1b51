// A replicated map on a bare RawNode, with LmdbStorage as its disk and SendRaftMessage as its network. docs/library/ready-loop.md explains it.
// Start nodes 1, 2 and 3 with `npx tsx ready-loop.ts ID`, and type `set KEY VALUE` or `add ID` into any of them.

import { randomInt } from "node:crypto";
import { createServer } from "node:http2";
import { createInterface } from "node:readline";
import { create } from "@bufbuild/protobuf";
import { type Client, type ConnectRouter, createClient } from "@connectrpc/connect";
import { connectNodeAdapter, createGrpcTransport } from "@connectrpc/connect-node";
import PQueue from "p-queue";
import {
  ConfChangeError,
  ConfChangeType,
  ConfChangeV2Schema,
  type ConfState,
  decodeConfChange,
  decodeMessage,
  type Entry,
  EntryType,
  encodeMessage,
  type Message,
  MessageType,
  newConfState,
  newSnapshot,
  RawNode,
  type Snapshot,
  type StepOutcome,
} from "raft-node/core";
import { LmdbStorage, PlacementCenterService, raftContextValues } from "raft-node/runtime";

const FIRST_VOTERS = [1n, 2n, 3n];
const SNAPSHOT_EVERY = 10n;
const KEEP_ENTRIES = 2n;
const NO_CONTEXT = new Uint8Array();

const id = BigInt(process.argv[2] ?? 1);
const portOf = (node: bigint): number => Number(process.env["BASE_PORT"] ?? 7100) + Number(node);
const encode = (value: unknown): Uint8Array => Buffer.from(JSON.stringify(value));
const decode = <T>(data: Uint8Array): T => JSON.parse(Buffer.from(data).toString());

// The state machine. It lives in memory: a restart restores the last snapshot, and Raft hands out the entries after it again.
let state = new Map<string, string>();
let applied = 0n;

function restore({ data, metadata }: Snapshot): void {
  state = new Map(decode<[string, string][]>(data));
  applied = metadata?.index ?? 0n;
  console.log(`restored ${applied}: ${state.size} keys`);
}

/** Returns the membership if the entry is a membership change. */
function apply({ index, entryType, data }: Entry): ConfState | undefined {
  applied = index;
  if (entryType !== EntryType.EntryNormal) {
    try {
      return raft.applyConfChange(decodeConfChange(entryType, data));
    } catch (error) {
      // An invalid change can be committed. Every node skips it, and keeps the same members.
      if (!(error instanceof ConfChangeError)) throw error;
      console.log(`skipped ${index}: ${error.message}`);
      return raft.status().confState;
    }
  }
  // Each new leader appends an empty entry.
  if (data.length === 0) return undefined;
  const [key, value] = decode<[string, string]>(data);
  state.set(key, value);
  console.log(`applied ${index}: ${key}=${value}, ${state.size} keys`);
  return undefined;
}

// The log and the core.
const log = await LmdbStorage.open({ dir: `data/${id}`, clusterId: "map", nodeId: id, snapshots: "inline" });
if (log.installedSnapshot !== undefined) restore(log.installedSnapshot);
const raft = new RawNode({ id, applied, randomInt }, log.storage);
// The first voters begin from equal snapshots. A later member stays blank until the leader sends it one.
if (log.isBlank && FIRST_VOTERS.includes(id)) {
  raft.restore(newSnapshot(1n, 1n, newConfState({ voters: FIRST_VOTERS }), encode([])));
}

// The Ready loop. One Ready is handled at a time, and whatever arrives meanwhile shares the next one, and its flush.
const queue = new PQueue({ concurrency: 1 });

/** A node must not continue after an error of its core or its log, or it could lose what it has acknowledged. */
function stop(error: unknown): never {
  console.error(error);
  process.exit(1);
}

function wake(): void {
  if (queue.size === 0 && raft.hasReady()) void queue.add(() => handleReady().catch(stop));
}

async function handleReady(): Promise<void> {
  const ready = raft.ready();
  if (ready.softState !== undefined)
    console.log(`${ready.softState.raftState}, led by ${ready.softState.leaderId}`);
  send(ready.messages);
  const writes = [log.append(ready)];
  raft.advanceAppendAsync(ready);

  if (ready.snapshot !== undefined) restore(ready.snapshot);
  for (const entry of ready.committedEntries) {
    const confState = apply(entry);
    if (confState !== undefined) console.log(`voters: ${confState.voters.join(" ")}`);
    // A snapshot also saves the membership, and a new member needs one that names it.
    if (confState !== undefined || applied % SNAPSHOT_EVERY === 0n) {
      writes.push(
        log.saveSnapshot(applied, encode([...state]), confState),
        log.compact(applied - KEEP_ENTRIES),
      );
    }
  }

  await Promise.all(writes);
  raft.onPersistReady(ready.number);
  send(ready.persistedMessages); // Votes and acknowledgements promise what is now on the disk.
  raft.advanceApply();
  wake();
}

// The network: each message travels as encoded bytes in the envelope of one RPC.
const peers = new Map<bigint, Client<typeof PlacementCenterService>>();

function send(messages: readonly Message[]): void {
  for (const to of new Set(messages.map((message) => message.to))) {
    void deliver(
      to,
      messages.filter((message) => message.to === to),
    );
  }
}

async function deliver(to: bigint, messages: readonly Message[]): Promise<void> {
  const baseUrl = `http://127.0.0.1:${portOf(to)}`;
  const peer = peers.get(to) ?? createClient(PlacementCenterService, createGrpcTransport({ baseUrl }));
  peers.set(to, peer);
  let outcome: "finish" | "failure" = "finish";
  try {
    await peer.sendRaftMessage(
      { message: messages.map((message) => encodeMessage(message)) },
      { timeoutMs: 1_000 },
    );
  } catch {
    // Raft retries by itself.
    outcome = "failure";
    raft.reportUnreachable(to);
  }
  if (messages.some(({ msgType }) => msgType === MessageType.MsgSnapshot)) raft.reportSnapshot(to, outcome);
  wake();
}

function receive(messages: readonly Message[]): void {
  try {
    for (const message of messages) {
      const outcome = raft.step(message);
      if (!outcome.accepted && outcome.detail !== undefined) console.warn(`ignored: ${outcome.detail}`);
    }
    wake();
  } catch (error) {
    // Connect would send the error to the peer, and keep serving.
    stop(error);
  }
}

function routes(router: ConnectRouter): void {
  router.rpc(PlacementCenterService.method.sendRaftMessage, ({ message }) => {
    // Bytes that cannot be decoded only fail the call.
    receive(message.map((bytes) => decodeMessage(bytes)));
    return {};
  });
}

// Without `raftContextValues`, a request with an invalid authority makes Connect 2.1 end the process.
createServer(connectNodeAdapter({ routes, contextValues: raftContextValues })).listen(
  portOf(id),
  "127.0.0.1",
);

// Time and commands. A follower forwards proposals to its leader.
setInterval(() => {
  raft.tick();
  wake();
}, 100);

function propose(line: string): StepOutcome | undefined {
  const [, key, value] = /^set (\S+) (.+)$/.exec(line) ?? [];
  if (key !== undefined) return raft.propose(NO_CONTEXT, encode([key, value]));
  const [, newId] = /^add ([1-9]\d?)$/.exec(line) ?? [];
  if (newId === undefined) return undefined;
  const changes = [{ changeType: ConfChangeType.AddNode, nodeId: BigInt(newId) }];
  return raft.proposeConfChange(NO_CONTEXT, create(ConfChangeV2Schema, { changes }));
}

for await (const line of createInterface(process.stdin)) {
  const outcome = propose(line);
  if (outcome === undefined) console.log("type `set KEY VALUE` or `add ID`");
  else if (!outcome.accepted) console.log(`refused: ${outcome.reason}`);
  wake();
}
