// Embedded nodes for tests of the services, with real LMDB, HTTP/2 on the loopback and a tiny state machine, and clients for both
// protocols.

import { ConnectError, type ConnectRouter, type Transport } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished } from "vitest";
import { errorDetail } from "../../../src/protocol/connect-errors.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { StateMachine } from "../../../src/raft/runtime/ports.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { formatAddress } from "../../../src/rpc/dialing/address.js";
import type { EmbedOptions } from "../../../src/server/embed-options.js";
import { embedRaftNode } from "../../../src/server/embed-raft-node.js";
import type { EmbeddedNode } from "../../../src/server/embedded-node.js";
import { freePorts } from "../../store/cluster.js";
import { failureOf } from "../../support/failure.js";
import { closeAfterTest } from "../../support/teardown.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

/** Shorter ticks would cause spurious elections on a busy machine. */
export const TICK_MS = 50;

export interface TestAddress {
  readonly id: bigint;
  readonly address: string;
}

/** Addresses for nodes 1 to `count`. */
export async function addressesFor(count: number): Promise<TestAddress[]> {
  const ports = await freePorts(count);
  return ports.map((port, at) => ({ id: BigInt(at + 1), address: `127.0.0.1:${port}` }));
}

/** Starts a node that is closed when the test ends. Without members, it waits to join a group. */
export async function startNode<M extends StateMachine = TextStateMachine>(
  { id, address }: TestAddress,
  options: Partial<EmbedOptions<M>> & { readonly stateMachine: EmbedOptions<M>["stateMachine"] },
): Promise<EmbeddedNode<M>> {
  const [host = "", port = ""] = address.split(":");
  const dataDir = options.dataDir ?? temporaryFolder();
  const embedded = await embedRaftNode({
    dataDir,
    id,
    clusterId: "services",
    listen: { host, port: Number(port) },
    tickIntervalMs: TICK_MS,
    ...options,
  });
  closeAfterTest(embedded);
  return embedded;
}

export function startWords(at: TestAddress, options: Partial<EmbedOptions<TextStateMachine>> = {}) {
  return startNode<TextStateMachine>(at, { stateMachine: async () => new TextStateMachine(), ...options });
}

/** Starts a new cluster of members 1 to `count`. */
export async function startGroup(count: number, spare = 0) {
  const addresses = await addressesFor(count + spare);
  const members = addresses.slice(0, count);
  const nodes = await Promise.all(members.map((at) => startWords(at, { members })));
  const leader = await leaderOf(nodes);
  return { addresses, members, nodes, leader };
}

/** Returns the leader once all nodes agree on it. */
export async function leaderOf(
  nodes: readonly EmbeddedNode<TextStateMachine>[],
): Promise<EmbeddedNode<TextStateMachine>> {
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

/** Serves routes over HTTP/2 on a free port until the test ends. */
export async function serve(routes: (router: ConnectRouter) => void, shutdownGraceMs = 50) {
  const listener = await listenHttp2({ host: "127.0.0.1", port: 0, routes, logger: SILENT, shutdownGraceMs });
  onTestFinished(() => listener.close());
  return { listener, address: formatAddress(listener.address) };
}

export const PROTOCOLS = ["Connect", "gRPC"] as const;
export type Protocol = (typeof PROTOCOLS)[number];

export function transportTo(
  at: TestAddress | { readonly address: string } | EmbeddedNode<StateMachine>,
  protocol: Protocol = "Connect",
): Transport {
  const address = typeof at.address === "string" ? at.address : formatAddress(at.address);
  const baseUrl = `http://${address}`;
  return protocol === "Connect"
    ? createConnectTransport({ baseUrl, httpVersion: "2" })
    : createGrpcTransport({ baseUrl });
}

/** Returns the reason and message of a call that must fail. */
export async function refusalOf(call: Promise<unknown>): Promise<{ reason: string; message: string }> {
  const error = await errorOf(call);
  return { reason: errorDetail(error)?.reason ?? "", message: error.rawMessage };
}

export function errorOf(call: Promise<unknown>): Promise<ConnectError> {
  return failureOf(call, ConnectError);
}

/** Waits until the state machines of all nodes hold `text`. */
export async function untilAllHold(
  nodes: readonly EmbeddedNode<TextStateMachine>[],
  text: string,
): Promise<void> {
  await expect.poll(() => nodes.map(({ stateMachine }) => stateMachine.text)).toEqual(nodes.map(() => text));
}
