// `raft-node watch`: its notices and its exit status.

import { once } from "node:events";
import { createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { runProgram } from "../../../src/cli/program.js";
import { KvService, WatchEvent_Kind } from "../../../src/gen/raftnode/kv_pb.js";
import { toConnectError } from "../../../src/protocol/connect-errors.js";
import { ServiceError } from "../../../src/raft/routing/errors.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { inTime } from "../../support/simulated-time.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { simulateTimeInEachTest } from "../surroundings.js";

simulateTimeInEachTest();

const watch = (...options: readonly string[]) => inTime(runInProcess("watch", "-e", "h:1", ...options));

/** Sends one response per number, with that many changes, starting at revision 1. A signal arrives after all are printed. */
function nodeThatSends(changes: readonly number[], range = () => ({})): void {
  const node = createRouterTransport(({ service }) =>
    service(KvService, {
      range,
      watch: async function* (_, { signal }) {
        for (const [at, length] of changes.entries()) {
          const entry = { key: "k", modRevision: BigInt(at + 1) };
          const events = Array.from({ length }, () => ({ kind: WatchEvent_Kind.DELETE, entry }));
          yield { revision: entry.modRevision, events };
        }
        await new Promise((resolve) => setTimeout(resolve, 100));
        const ended = once(signal, "abort");
        process.emit("SIGHUP", "SIGHUP");
        await ended;
      },
    }),
  );
  callInMemory(() => node);
}

test.each([
  [[0, 0, 1, 0], "watching since revision 1"],
  [[1, 0], ""],
])("only the first response can announce the start revision (changes: %j)", async (changes, notes) => {
  nodeThatSends(changes);
  const lines = [`${changes.indexOf(1) + 1}\tdelete\tk`];
  expect(await watch()).toEqual({ status: ExitStatus.ok, lines, notes });
});

test("the exit status shows a signal that arrives before --count changes", async () => {
  nodeThatSends([1]);
  expect(await watch("--count", "2")).toEqual({ status: 128 + 1, lines: ["1\tdelete\tk"], notes: "" });
});

test("a signal ends the watch without a warning while no node responds", async () => {
  callInMemory(() => void process.emit("SIGHUP", "SIGHUP"));
  expect(await watch("--count", "1")).toEqual({ status: 128 + 1, lines: [], notes: "" });
});

test("the warning that no node is reachable suggests other endpoints", async () => {
  callInMemory(() => undefined);
  const notes: string[] = [];
  const note = (text: string): void => {
    notes.push(text);
    process.emit("SIGHUP", "SIGHUP");
  };
  await inTime(runProgram(["watch", "-e", "h:1"], { line: () => {}, bytes: () => {}, note }));
  expect(notes[0]).toMatch(/^warning: .*start a node there, or name others/);
});

test.each([
  [new ServiceError("permissionDenied", "access denied"), ExitStatus.failed],
  [new RaftNodeError("invalidArgument", "access denied"), ExitStatus.usage],
])("fails without retrying if the cluster rejects the keys: %s", async (refusal, status) => {
  nodeThatSends([1], () => {
    const noLeaderHint = { leaderId: undefined, leaderAddress: undefined };
    throw toConnectError(refusal, "read", noLeaderHint);
  });
  expect(await watch()).toEqual({
    status,
    lines: [],
    notes: expect.stringMatching(/^error: .*access denied$/),
  });
});
