// A follower takes a response only for the read that it belongs to, whatever contexts the embedder uses.

import { expect, test } from "vitest";
import { type Message, MessageType, newNormalEntry } from "../../../../../src/raft/core/index.js";
import { type RawCluster, rawCluster } from "../../../../../src/testing/raw/raw-cluster.js";
import { bytes } from "../../../../support/test-node.js";

const isResponse = ({ msgType }: Message): boolean => msgType === MessageType.MsgReadIndexResp;

/** Node 1 leads, and has committed index 2. */
function led(): RawCluster {
  const cluster = rawCluster();
  cluster.node(1).node.campaign();
  cluster.settle();
  return cluster;
}

/** Begins a read on node 2, and returns its response instead of delivering it. */
function responseToRead(cluster: RawCluster, context = "1"): Message {
  cluster.node(2).node.readIndex(bytes(context));
  while (cluster.deliver((message) => !isResponse(message)).length > 0);
  const [response] = cluster.drop(isResponse);
  if (response === undefined) throw new Error("the leader has not responded");
  return response;
}

function write(cluster: RawCluster): void {
  cluster.node(1).propose("x");
  cluster.settle();
}

/** Returns the indexes of the reads that these responses confirm on node 2. */
function confirmedBy(cluster: RawCluster, ...responses: Message[]): bigint[] {
  const follower = cluster.node(2);
  for (const response of responses) follower.node.step(response);
  follower.settle();
  return follower.readStates.splice(0).map(({ index }) => index);
}

test("a response from before a restart does not confirm a read with the same context", () => {
  const cluster = led();
  const late = responseToRead(cluster);
  cluster.restart(2);
  write(cluster);
  const current = responseToRead(cluster);
  expect(confirmedBy(cluster, late)).toEqual([]);
  expect(confirmedBy(cluster, current)).toEqual([3n]);
});

test("reads that share a context are all confirmed by the response to the latest", () => {
  const cluster = led();
  const late = responseToRead(cluster);
  write(cluster);
  const current = responseToRead(cluster);
  expect(confirmedBy(cluster, late)).toEqual([]);
  expect(confirmedBy(cluster, current)).toEqual([3n, 3n]);
});

test("a duplicated response does not confirm the next read with its context", () => {
  const cluster = led();
  const first = responseToRead(cluster);
  expect(confirmedBy(cluster, first, first)).toEqual([2n]);
  write(cluster);
  responseToRead(cluster);
  expect(confirmedBy(cluster, first)).toEqual([]);
});

test("a response that waits for the next Ready does not confirm a read that begins meanwhile", () => {
  const cluster = led();
  const late = responseToRead(cluster);
  write(cluster);
  cluster.node(2).node.step(late);
  const current = responseToRead(cluster);
  expect(confirmedBy(cluster)).toEqual([]);
  expect(confirmedBy(cluster, current)).toEqual([3n, 3n]);
});

test("reads with different contexts are confirmed in any order", () => {
  const cluster = led();
  const first = responseToRead(cluster, "1");
  write(cluster);
  expect(confirmedBy(cluster, responseToRead(cluster, "2"), first)).toEqual([3n, 2n]);
});

test("a read whose response is lost adds no response to the next read with its context", () => {
  const cluster = led();
  responseToRead(cluster);
  expect(confirmedBy(cluster, responseToRead(cluster))).toEqual([2n]);
});

test("a read that is retried faster than a round trip is confirmed, because the retries are refused", () => {
  const cluster = led();
  const [first, second] = [responseToRead(cluster), responseToRead(cluster)];
  expect(confirmedBy(cluster, first)).toEqual([]);
  const { node } = cluster.node(2);
  expect(node.readIndex(bytes("1"))).toMatchObject({ accepted: false, reason: "readLimit" });
  expect(confirmedBy(cluster, second)).toEqual([2n, 2n]);
  expect(node.readIndex(bytes("1")).accepted).toBe(true);
});

test("a context whose latest response is lost is refused for only an election timeout", () => {
  const cluster = led();
  const [first] = [responseToRead(cluster), responseToRead(cluster)];
  confirmedBy(cluster, first);
  cluster.tick(9);
  expect(cluster.node(2).node.readIndex(bytes("1")).accepted).toBe(false);
  cluster.tick(1);
  expect(confirmedBy(cluster, responseToRead(cluster))).toEqual([2n, 2n]);
});

test("a response without a token confirms one read", () => {
  const cluster = led();
  const withToken = responseToRead(cluster);
  const response = { ...withToken, entries: [newNormalEntry(0n, 0n, bytes("1"))] };
  expect(confirmedBy(cluster, response)).toEqual([2n]);
  expect(confirmedBy(cluster, withToken)).toEqual([]);
  expect(confirmedBy(cluster, responseToRead(cluster))).toEqual([2n]);
});

test("a read is kept for ten election timeouts, and is later forgotten", () => {
  const cluster = led();
  const [slow, lost] = [responseToRead(cluster, "slow"), responseToRead(cluster, "lost")];
  cluster.tick(100);
  responseToRead(cluster);
  expect(confirmedBy(cluster, slow)).toEqual([2n]);
  cluster.tick(100);
  responseToRead(cluster);
  expect(confirmedBy(cluster, lost)).toEqual([]);
});
