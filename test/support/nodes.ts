// Starts real nodes in this process, with LMDB in a temporary folder and HTTP/2 on the loopback. They are closed when the test ends.

import { expect } from "vitest";
import type { MachineHostOptions, RaftHostOptions } from "../../src/advanced.js";
import {
  type EmbeddedNode,
  type EmbeddedReplica,
  type EmbedMachineOptions,
  type EmbedOptions,
  embedRaftNode,
  type Machine,
  type MachineHost,
  type RaftHost,
  type StateMachine,
  startRaftHost,
} from "../../src/index.js";
import { SILENT } from "../../src/raft/runtime/options.js";
import { freePorts } from "./ports.js";
import { closeAfterTest } from "./teardown.js";
import { temporaryFolder } from "./temporary-folder.js";
import { TextStateMachine } from "./text-state-machine.js";

/** Shorter ticks would cause spurious elections on a busy machine. */
export const TICK_MS = 50;

export interface TestAddress {
  readonly id: bigint;
  readonly address: string;
}

/** For a node that nobody calls, or whose port the test reads once it runs. */
export const ANY_PORT: TestAddress = { id: 1n, address: "127.0.0.1:0" };

/** Addresses for nodes 1 to `count`. */
export function addressesFor(count: 1): Promise<[TestAddress]>;
export function addressesFor(count: 2): Promise<[TestAddress, TestAddress]>;
export function addressesFor(count: 3): Promise<[TestAddress, TestAddress, TestAddress]>;
export function addressesFor(count: number): Promise<TestAddress[]>;
export async function addressesFor(count: number): Promise<TestAddress[]> {
  const ports = await freePorts(count);
  return ports.map((port, at) => ({ id: BigInt(at + 1), address: `127.0.0.1:${port}` }));
}

type Place = Pick<RaftHostOptions<StateMachine>, "id" | "listen" | "clusterId" | "dataDir">;
/** Makes the options optional that a starter fills in. */
type Placed<Options extends { [Name in keyof Place]?: unknown }> = Omit<Options, keyof Place> &
  Partial<Pick<Options, keyof Place>>;
type TypedOptions<M extends Machine> = Placed<EmbedMachineOptions<M>>;
type ByteOptions<M extends StateMachine> = Placed<EmbedOptions<M>>;

function placeOf({ id, address }: TestAddress, { dataDir }: Partial<Pick<Place, "dataDir">>): Place {
  return { id, listen: address, clusterId: "test", dataDir: dataDir ?? temporaryFolder() };
}

/** Starts a node with one group. Without members, it waits to join. */
export function startNode<M extends Machine>(
  at: TestAddress,
  options: TypedOptions<M>,
): Promise<EmbeddedReplica<M>>;
export function startNode<M extends StateMachine>(
  at: TestAddress,
  options: ByteOptions<M>,
): Promise<EmbeddedNode<M>>;
export async function startNode(
  at: TestAddress,
  options: TypedOptions<Machine> | ByteOptions<StateMachine>,
): Promise<EmbeddedNode<StateMachine>> {
  const all = { ...placeOf(at, options), ...options };
  // Each branch selects an overload.
  const node = await ("machine" in all ? embedRaftNode(all) : embedRaftNode(all));
  closeAfterTest(node);
  return node;
}

/** Starts a node with many groups. */
export function startHost<M extends Machine>(
  at: TestAddress,
  options: Placed<MachineHostOptions<M>>,
): Promise<MachineHost<M>>;
export function startHost<M extends StateMachine>(
  at: TestAddress,
  options: Placed<RaftHostOptions<M>>,
): Promise<RaftHost<M>>;
export async function startHost(
  at: TestAddress,
  options: Placed<MachineHostOptions<Machine>> | Placed<RaftHostOptions<StateMachine>>,
): Promise<MachineHost<Machine> | RaftHost<StateMachine>> {
  const all = { ...placeOf(at, options), ...options };
  const host = await ("machine" in all ? startRaftHost(all) : startRaftHost(all));
  closeAfterTest(host);
  return host;
}

/** Options with which a silent node starts and stops quickly, and outlasts the stalls of a busy machine. */
export function quickOptions(members: readonly TestAddress[]) {
  // A sole voter cannot lose an election.
  const tickIntervalMs = members.length === 1 ? 10 : TICK_MS;
  const callBudget = { defaultDeadlineMs: 60_000 };
  return { members, tickIntervalMs, callBudget, shutdownGraceMs: 100, logger: SILENT };
}

/** Starts a new cluster of a database, or of another typed machine. `replica` and `address` are those of node 1. */
export async function startCluster<M extends Machine>(size: number, options: TypedOptions<M>) {
  const members = await addressesFor(size);
  const replicas = await Promise.all(
    members.map((at) => startNode<M>(at, { ...quickOptions(members), ...options })),
  );
  const endpoints = members.map(({ address }) => address);
  return { members, endpoints, replicas, replica: replicas[0] ?? expect.fail(), address: endpoints[0] ?? "" };
}

/** Starts a node whose state machine works on bytes, and joins its commands into a text. */
export function startWords(at: TestAddress, options: Partial<EmbedOptions<TextStateMachine>> = {}) {
  const stateMachine = async () => new TextStateMachine();
  return startNode(at, { stateMachine, tickIntervalMs: TICK_MS, ...options });
}

/** Starts a new cluster of such nodes, and reserves addresses for `spare` more. */
export async function startGroup(count: number, spare = 0) {
  const addresses = await addressesFor(count + spare);
  const members = addresses.slice(0, count);
  const nodes = await Promise.all(members.map((at) => startWords(at, { members })));
  const leader = await leaderOf(nodes);
  return { addresses, members, nodes, leader };
}

/** Returns the leader once all nodes agree on it. */
export async function leaderOf<M extends StateMachine>(
  nodes: readonly EmbeddedNode<M>[],
): Promise<EmbeddedNode<M>> {
  for (;;) {
    const known = await Promise.all(nodes.map(({ node }) => node.leaderKnown({ deadlineMs: 15_000 })));
    const leader = nodes.find(({ node }) => node.id === known[0] && node.isLeader);
    if (leader !== undefined && known.every((id) => id === known[0])) return leader;
    await new Promise((resolve) => setImmediate(resolve));
  }
}

/** Retries a change that the leader refuses because members have not responded recently, as happens on a busy machine. */
export async function onceAllRespond<T>(change: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await change();
    } catch (error) {
      if (!String(error).includes("respond")) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, TICK_MS));
  }
}

/** Waits until the state machines of all nodes hold `text`. */
export async function untilAllHold(
  nodes: readonly EmbeddedNode<TextStateMachine>[],
  text: string,
): Promise<void> {
  await expect.poll(() => nodes.map(({ stateMachine }) => stateMachine.text)).toEqual(nodes.map(() => text));
}
