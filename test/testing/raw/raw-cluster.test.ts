// Users drive bare RawNodes tick by tick and message by message.

import { create } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { ConfChangeSchema } from "../../../src/gen/eraftpb_pb.js";
import { ConfChangeType, type Message, MessageType } from "../../../src/raft/core/index.js";
import { type RawCluster, rawCluster } from "../../../src/testing.js";

const summary = (messages: readonly Message[]): string[] =>
  messages.map(({ msgType, from, to }) => `${MessageType[msgType]} ${from}>${to}`);

function led(): RawCluster {
  const cluster = rawCluster();
  cluster.node(1).node.campaign();
  cluster.settle();
  return cluster;
}

test("messages stay in flight until the test delivers or drops them", () => {
  const cluster = led();
  cluster.node(1).propose("a");
  expect(summary(cluster.messages)).toEqual(["MsgAppend 1>2", "MsgAppend 1>3"]);
  expect(summary(cluster.drop(({ to }) => to === 3n))).toEqual(["MsgAppend 1>3"]);
  expect(summary(cluster.deliver())).toEqual(["MsgAppend 1>2"]);
  expect(summary(cluster.messages)).toEqual(["MsgAppendResponse 2>1"]);
  expect(cluster.node(1).committedData()).toEqual([]);
  cluster.deliver();
  expect(cluster.nodes.map((node) => node.committedData())).toEqual([["a"], [], []]);
});

test("the same seed gives the same messages, and seeds elect different leaders", () => {
  const run = (seed: number): RawCluster => {
    const cluster = rawCluster({ seed });
    cluster.tick(40);
    return cluster;
  };
  expect(run(5).delivered).toEqual(run(5).delivered);
  expect(new Set([1, 2, 3, 4, 5, 6, 7, 8].map((seed) => run(seed).leader?.id)).size).toBeGreaterThan(1);
});

test("a follower's read does not change the elections of a seed", () => {
  const electionsAfter = (reader: number): string[] => {
    const cluster = led();
    cluster.node(reader).node.readIndex(new Uint8Array());
    cluster.settle();
    const before = cluster.delivered.length;
    for (let round = 0; round < 5; round += 1) {
      cluster.partition([cluster.leader?.id ?? 1n]);
      cluster.tick(40);
      cluster.heal();
      cluster.tick(5);
    }
    return summary(cluster.delivered.slice(before));
  };
  expect(electionsAfter(2)).toEqual(electionsAfter(1));
});

test("a partitioned leader is replaced, and a restarted node applies each command once", () => {
  const cluster = led();
  cluster.node(1).propose("a");
  cluster.settle();
  cluster.partition([1]);
  cluster.node(1).propose("lost");
  cluster.tick(60);
  cluster.leader?.propose("b");
  cluster.restart(1);
  cluster.heal();
  cluster.tick(3);
  expect(cluster.node(1).committedData()).toEqual(["a", "b"]);
});

test("a new member is sent another snapshot when the first one is dropped", () => {
  const cluster = led();
  cluster.start(4);
  let snapshots = 0;
  cluster.filter(({ msgType }) => msgType !== MessageType.MsgSnapshot || ++snapshots > 1);
  const change = create(ConfChangeSchema, { changeType: ConfChangeType.AddNode, nodeId: 4n });
  cluster.node(1).node.proposeConfChange(new Uint8Array(), change);
  cluster.tick(5);
  cluster.node(1).propose("a");
  cluster.settle();
  expect([snapshots, cluster.node(4).committedData()]).toEqual([2, ["a"]]);
});
