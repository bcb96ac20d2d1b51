// Checks the exact lines in a node's log, with their levels and fields. Uses real nodes on in-memory ports.

import { toBinary } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { ConfChangeV2Schema } from "../../../src/gen/eraftpb_pb.js";
import { ConfChangeError } from "../../../src/raft/core/errors.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { change } from "../../support/conf-changes.js";
import { addressOf, ELECTION_MS, errorOf, Group, TICK_MS } from "../../support/node-harness.js";
import { bytesOf, NotebookMachine } from "../../support/node-machine.js";
import { holdDisk, loggerInto, resultOf } from "./support.js";

async function alone() {
  const lines: unknown[] = [];
  const group = await Group.led([1n], { logger: loggerInto(lines) });
  expect(lines.splice(0)).toEqual([["info", "the leader changed", { leaderId: "1", term: "2" }]]);
  return { group, lines, ...group.at(1n) };
}

test("logs each change of the disk space state with its figures", async () => {
  const { group, lines, node, log } = await alone();
  const states = node.events("space");
  Object.assign(log.space, { figures: { freeBytes: 7 } });
  for (const state of ["ok", "full", "full", "exhausted", "full", "ok", "ok"] as const)
    log.space.found(state);
  const short = (state: string) => ["error", expect.stringContaining("running out"), { state, freeBytes: 7 }];
  expect(lines).toEqual([
    ...["full", "exhausted", "full"].map(short),
    ["info", expect.stringContaining("is free again"), {}],
  ]);
  await group.stop();
  const reported: string[] = [];
  for await (const { state } of states) reported.push(state);
  expect(reported).toEqual(["full", "exhausted", "full", "ok"]);
});

test("logs applied and refused membership changes", async () => {
  const { group, lines, node } = await alone();
  await resultOf(group, node.addLearner(2n, addressOf(2n)));
  const refused = errorOf(node.proposeConfChange(toBinary(ConfChangeV2Schema, change("r1"))));
  const error = expect.any(ConfChangeError);
  expect(await resultOf(group, refused)).toMatchObject({ code: "membershipRefused", cause: error });
  expect(lines).toEqual([
    ["info", "the membership has changed", { index: 3n, voters: ["1"] }],
    ["warn", expect.stringContaining("was not applied"), { index: 4n, error }],
  ]);
  expect(node.metrics.counters).toMatchObject({ membershipChanges: 1, membershipRefusals: 1 });
  await group.stop();
});

test("logs the duration of slow disk writes and event loop stalls", async () => {
  const { group, lines, node, log } = await alone();
  const release = holdDisk({ log });
  const written = node.propose(bytesOf("x"));
  await group.clock.advance(7 * TICK_MS);
  release();
  await resultOf(group, written);
  await group.clock.stall(9 * TICK_MS);
  expect(lines).toEqual([
    ["warn", expect.stringContaining("is still running"), { durationMs: 500 }],
    ["warn", expect.stringContaining("has ended"), { durationMs: 700 }],
    ["warn", expect.stringContaining("event loop was blocked"), { stalledMs: 800, skippedTicks: 7 }],
  ]);
  await group.stop();
});

test("logs nothing when a leader stops and its only peer is a learner", async () => {
  const { group, lines, node } = await alone();
  await resultOf(group, node.addLearner(2n, addressOf(2n)));
  lines.length = 0;
  await resultOf(group, node.stop());
  expect(lines).toEqual([]);
  expect(group.clock.timerCount).toBe(0);
});

test("a logger that throws does not stop a node from restoring or working", async () => {
  const group = await Group.led([1n]);
  await group.propose(1n, "x");
  await resultOf(group, group.node(1n).takeSnapshot());
  await resultOf(group, group.node(1n).compact());
  const info = () => {
    throw new Error("the pipe is closed");
  };
  const crashed = { ...group.crash(1n), machine: new NotebookMachine() };
  const { machine } = await group.restart(crashed, { logger: { ...SILENT, info } });
  await group.clock.advance(2 * ELECTION_MS);
  await group.propose(1n, "y");
  expect(machine.commands).toEqual(["x", "y"]);
  await group.stop();
});
