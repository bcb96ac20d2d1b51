// The line in the log for an `apply` that throws says at which command.

import { expect, test } from "vitest";
import { type MemoryState, MemoryStateMachine } from "../../../../src/raft/runtime/memory-state-machine.js";
import type { StateMachine } from "../../../../src/raft/runtime/ports/state-machine.js";
import { testCluster } from "../../../../src/testing/cluster/start.js";
import { TextStateMachine } from "../../../support/text-state-machine.js";
import { RecordingLogger } from "../../transport/support/doubles.js";

const nameOf = (data: Uint8Array): string => Buffer.from(data).toString();

function failIfBad(data: Uint8Array): undefined {
  if (nameOf(data) === "bad") throw new Error("a bug");
}

class Failing extends TextStateMachine {
  override apply(
    ...[commands, appliedIndex]: Parameters<StateMachine["apply"]>
  ): ReturnType<StateMachine["apply"]> {
    for (const { data } of commands) failIfBad(data);
    return super.apply(commands, appliedIndex);
  }
}

const named = (commandName = nameOf) => Object.assign(new Failing(), { commandName });
const inMemory = (hooks: Partial<MemoryState> = {}) =>
  new MemoryStateMachine({ apply: failIfBad, snapshot: () => "", restore() {}, ...hooks });

test.for<[string, () => StateMachine, string[], object]>([
  ["one command", named, ["bad"], { index: 3n, command: "bad" }],
  ["a batch", named, ["good", "bad", "good"], { index: 3n, lastIndex: 5n, command: "good, bad" }],
  ["a batch of a state in memory", inMemory, ["good", "bad", "good"], { index: 4n }],
  [
    "a named command in memory",
    () => inMemory({ commandName: String }),
    ["bad"],
    { index: 3n, command: "bad" },
  ],
  ["a command that has no name", () => named(() => expect.unreachable()), ["bad"], { index: 3n }],
])("the line for a failure of apply identifies %s", async ([, open, commands, fields]) => {
  const logger = new RecordingLogger();
  const cluster = await testCluster({ size: 1, machine: () => open(), logger });
  const { raft } = await cluster.leader();
  const proposals = Promise.allSettled(commands.map((command) => raft.propose(Buffer.from(command))));
  await cluster.run(proposals);
  await cluster.close().catch(() => {});
  const line = logger.lines.find(({ message }) => message.includes("the node has failed"));
  expect(line?.fields).toEqual({ ...fields, error: expect.any(Error) });
});
