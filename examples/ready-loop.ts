// A replicated map on a bare RawNode, with LmdbStorage as its disk and SendRaftMessage as its network. docs/library/ready-loop.md explains it.
// Start a node with `node ready-loop.ts ID=HOST:PORT`, followed by the list of the first voters if it is one of them.

import { randomInt, randomUUID } from "node:crypto";
import { createServer } from "node:http2";
import { createInterface } from "node:readline";
import { create } from "@bufbuild/protobuf";
import { type Client, type ConnectRouter, createClient } from "@connectrpc/connect";
import { connectNodeAdapter, createGrpcTransport } from "@connectrpc/connect-node";
import PQueue from "p-queue";
import * as core from "raft-node/core";
import { LmdbStorage, PlacementCenterService, raftContextValues } from "raft-node/runtime";

const CLUSTER_ID = "map";
const SNAPSHOT_EVERY = 10n;
const KEEP_ENTRIES = 2n;
const TIMEOUT_MS = 3_000;
const SNAPSHOT_PAUSE_MS = 1_000;
const MAX_WAITING_MESSAGES = 256;

type Pairs = [string, string][];
const bytesOf = (text: string): Uint8Array => Buffer.from(text);
const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString();
const membersIn = (text = ""): Pairs =>
  [...text.matchAll(/(\d+)=([^,]+:\d+)/g)].map(([, id = "", address = ""]) => [id, address]);

const [self] = membersIn(process.argv[2]);
if (self === undefined) stop("usage: ready-loop.ts ID=HOST:PORT [ID=HOST:PORT,ID=HOST:PORT,...]");
const [id, address] = [BigInt(self[0]), self[1]];
const firstVoters = membersIn(process.argv[3]);

/** A node must not continue after an error of its core or its log, or it could lose what it has acknowledged. */
function stop(error: unknown): never {
  console.error(error);
  process.exit(1);
}

// The state machine. It lives in memory: a restart restores the last snapshot, and Raft hands out the entries after it again.
let values = new Map<string, string>();
let addresses = new Map(firstVoters);
let applied = 0n;

const encodeState = (): Uint8Array => bytesOf(JSON.stringify([[...values], [...addresses]]));

function restore({ data, metadata }: core.Snapshot): void {
  const [savedValues, savedAddresses]: [Pairs, Pairs] = JSON.parse(textOf(data));
  values = new Map(savedValues);
  addresses = new Map(savedAddresses);
  applied = metadata?.index ?? 0n;
  console.log(`restored ${applied}: ${values.size} keys`);
}

/** Returns the response for the entry's caller. */
function apply({ index, entryType, data }: core.Entry): string {
  applied = index;
  // The type comes first, because the change that leaves a joint membership has no data either.
  if (entryType !== core.EntryType.EntryNormal) return applyChange(entryType, data);
  if (data.length === 0) return "ignored"; // Each new leader appends an empty entry.
  const [key, value]: [string, string] = JSON.parse(textOf(data));
  const previous = values.get(key);
  values.set(key, value);
  console.log(`applied ${index}: ${key}=${value}, ${values.size} keys`);
  return previous === undefined ? "created" : `replaced ${previous}`;
}

function applyChange(entryType: core.EntryType, data: Uint8Array): string {
  try {
    const change = core.decodeConfChange(entryType, data);
    const { voters, votersOutgoing } = raft.applyConfChange(change);
    for (const [member, at] of membersIn(textOf(change.context))) addresses.set(member, at);
    console.log(`voters: ${voters.join(" ")}${votersOutgoing.length > 0 ? " (joint)" : ""}`);
    return "changed";
  } catch (error) {
    // An invalid change can be committed. Every node skips it, and keeps the same members.
    if (!(error instanceof core.ConfChangeError)) throw error;
    console.log(`skipped ${applied}: ${error.message}`);
    return `refused: ${error.message}`;
  }
}

// The log and the core. The first voters begin from equal snapshots. A later member stays blank until the leader sends it one.
const log = await LmdbStorage.open({
  dir: `data/${id}`,
  clusterId: CLUSTER_ID,
  nodeId: id,
  snapshots: "inline",
});
if (log.installedSnapshot !== undefined) restore(log.installedSnapshot);
const raft = new core.RawNode({ id, applied, randomInt }, log.storage);
const voters = firstVoters.map(([voter]) => BigInt(voter));
if (log.isBlank && voters.includes(id))
  raft.restore(core.newSnapshot(1n, 1n, core.newConfState({ voters }), encodeState()));

// The callers. Each is found by the context of its proposal or read.
const callers = new Map<string, (response: string) => void>();
let confirmedReads: core.ReadState[] = [];

/** Resolves when the proposal is applied here, or when the state is recent enough for the read. */
function call(submit: (context: Uint8Array) => core.StepOutcome): Promise<string> {
  const callId = randomUUID();
  const outcome = submit(bytesOf(callId));
  if (!outcome.accepted) return Promise.reject(new Error(`refused: ${outcome.reason}`));
  return new Promise<string>((resolve, reject) => {
    callers.set(callId, resolve);
    wake(); // It may respond at once.
    // A request can be lost without notice, and a command may still be applied later.
    setTimeout(() => reject(new Error("no response: the outcome is unknown")), TIMEOUT_MS);
  }).finally(() => callers.delete(callId));
}

function respond(context: Uint8Array, response: string): void {
  callers.get(textOf(context))?.(response);
}

// The Ready loop. One Ready is handled at a time, and whatever arrives meanwhile shares the next one, and its flush.
const queue = new PQueue({ concurrency: 1 });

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
    respond(entry.context, apply(entry));
    // A snapshot also saves the membership, and a new member needs one that names it.
    if (entry.entryType !== core.EntryType.EntryNormal || applied % SNAPSHOT_EVERY === 0n) {
      writes.push(log.saveSnapshot(applied, encodeState(), raft.status().confState));
      writes.push(log.compact(applied - KEEP_ENTRIES));
    }
  }
  const reads = [...confirmedReads, ...ready.readStates];
  for (const { index, requestCtx } of reads) if (index <= applied) respond(requestCtx, "readable");
  confirmedReads = reads.filter(({ index }) => index > applied);

  await Promise.all(writes);
  raft.onPersistReady(ready.number);
  send(ready.persistedMessages); // Votes and acknowledgements promise what is now on the disk.
  raft.advanceApply();
  wake();
}

// The network: each message travels as encoded bytes in the envelope of one RPC. Each envelope names its sender, because a node that
// is new, or has missed a change, must respond to a leader whose address is not in its state.
const headers = { "raft-cluster-id": CLUSTER_ID, "raft-from": `${id}`, "raft-address": address };
const senderAddresses = new Map<string, string>();
const clients = new Map<string, Client<typeof PlacementCenterService>>();

function clientOf(peer: bigint): Client<typeof PlacementCenterService> {
  const at = addresses.get(`${peer}`) ?? senderAddresses.get(`${peer}`);
  if (at === undefined) throw new Error(`the address of node ${peer} is unknown`);
  const baseUrl = `http://${at}`;
  const client = clients.get(at) ?? createClient(PlacementCenterService, createGrpcTransport({ baseUrl }));
  clients.set(at, client);
  return client;
}

// Each peer has one call in flight, and the messages that arrive meanwhile share the next. Otherwise a peer that was suspended would
// find hundreds of old calls, and be too busy with them to hear its leader.
const waiting = new Map<bigint, core.Message[]>();

function send(messages: readonly core.Message[]): void {
  for (const [peer, forPeer] of Map.groupBy(messages, ({ to }) => to)) {
    const queued = waiting.get(peer);
    if (queued === undefined) deliverAll(peer, forPeer).catch(stop);
    else if (queued.length < MAX_WAITING_MESSAGES) queued.push(...forPeer);
    else reportLost(peer, forPeer, "too many messages are waiting");
  }
}

async function deliverAll(to: bigint, messages: core.Message[]): Promise<void> {
  waiting.set(to, messages);
  while (messages.length > 0) await deliver(to, messages.splice(0));
  waiting.delete(to);
}

const isSnapshot = ({ msgType }: core.Message): boolean => msgType === core.MessageType.MsgSnapshot;

async function deliver(to: bigint, messages: readonly core.Message[]): Promise<void> {
  const envelope = { message: messages.map((message) => core.encodeMessage(message)) };
  try {
    await clientOf(to).sendRaftMessage(envelope, { headers, timeoutMs: TIMEOUT_MS });
  } catch (error) {
    return reportLost(to, messages, error);
  }
  if (messages.some(isSnapshot)) raft.reportSnapshot(to, "finish");
  wake();
}

function reportLost(to: bigint, messages: readonly core.Message[], why: unknown): void {
  raft.reportUnreachable(to); // Raft retries by itself.
  if (!messages.some(isSnapshot)) return;
  console.warn(`the snapshot for node ${to} has failed: ${why}`);
  // Once it is reported, the next tick or read sends another.
  setTimeout(() => raft.reportSnapshot(to, "failure"), SNAPSHOT_PAUSE_MS);
}

function routes(router: ConnectRouter): void {
  router.rpc(PlacementCenterService.method.sendRaftMessage, ({ message }, { requestHeader }) => {
    // A request from another cluster, or with bytes that cannot be decoded, only fails.
    if (requestHeader.get("raft-cluster-id") !== CLUSTER_ID) throw new Error("this is another cluster");
    const messages = message.map((bytes) => core.decodeMessage(bytes));
    const [from, at] = [requestHeader.get("raft-from"), requestHeader.get("raft-address")];
    if (from !== null && at !== null) senderAddresses.set(from, at);
    try {
      for (const received of messages) {
        const outcome = raft.step(received);
        if (!outcome.accepted && outcome.detail !== undefined) console.warn(`ignored: ${outcome.detail}`);
      }
      wake();
    } catch (error) {
      stop(error); // Connect would send the error to the peer, and keep serving.
    }
    return {};
  });
}

// Without `raftContextValues`, a request with an invalid authority makes Connect 2.1 end the process.
const { hostname, port } = new URL(`http://${address}`);
createServer(connectNodeAdapter({ routes, contextValues: raftContextValues })).listen(Number(port), hostname);

// Time and commands. A follower forwards proposals and reads to its leader.
setInterval(() => {
  raft.tick();
  wake();
}, 100);

async function execute(line: string): Promise<string> {
  const [, key, value] = /^set (\S+) (.+)$/.exec(line) ?? [];
  if (key !== undefined)
    return call((context) => raft.propose(context, bytesOf(JSON.stringify([key, value]))));

  const [, wanted] = /^get (\S+)$/.exec(line) ?? [];
  if (wanted !== undefined) {
    await call((context) => raft.readIndex(context));
    return values.get(wanted) ?? "not found";
  }

  const [, member = "", added, removed] =
    /^(?:add (([1-9]\d*)=\S+:\d+) ?)?(?:remove (\d+))?$/.exec(line) ?? [];
  const changes = [];
  if (added !== undefined) changes.push({ changeType: core.ConfChangeType.AddNode, nodeId: BigInt(added) });
  if (removed !== undefined)
    changes.push({ changeType: core.ConfChangeType.RemoveNode, nodeId: BigInt(removed) });
  if (changes.length === 0) return "type `set KEY VALUE`, `get KEY`, `add ID=HOST:PORT` or `remove ID`";
  const change = create(core.ConfChangeV2Schema, { changes, context: bytesOf(member) });
  return call((context) => raft.proposeConfChange(context, change));
}

for await (const line of createInterface(process.stdin)) {
  execute(line).then(
    (response) => console.log(`${line}: ${response}`),
    (error: Error) =>
      error instanceof core.InvariantViolation ? stop(error) : console.log(`${line}: ${error.message}`),
  );
}
