// Every start of a node gets a new release: other handlers, command names and schemas, and another index.

import { z } from "zod";
import {
  type CommandContext,
  type DatabaseTransaction,
  defineDatabase,
  type Machine,
  table,
} from "../../../../src/database/index.js";
import { Outcome, outcomeText } from "../../../../src/database/ledger/entry-format.js";
import { decodeWrites } from "../../../../src/database/ledger/writes-entry.js";
import type { LogIndex, NodeId, Term } from "../../../../src/raft/core/types.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import type { StateMachine } from "../../../../src/raft/runtime/ports/state-machine.js";
import { intercept } from "../../../../src/testing/cluster/intercept.js";
import type { MachineDriver } from "../../../../src/testing/cluster/machine-driver.js";
import type { TestReplica } from "../../../../src/testing/cluster/test-replica.js";
import { typedDriver } from "../../../../src/testing/cluster/typed-driver.js";
import type { World } from "../../../../src/testing/cluster/world.js";
import type { Random } from "../../../../src/testing/time/random.js";
import type { History, Run, Scan } from "./history.js";
import { type Fields, programOf, type Row } from "./programs.js";

export const MAX_ENTRY_BYTES = 8_192;
/** Every release has this command. */
export const LASTING_COMMAND = "work";

const FIELDS = ["group", "size", "run"] as const;
const ENDINGS: readonly Run["ending"][] = [
  ...Array<Run["ending"]>(12).fill("result"),
  ...Array<Run["ending"]>(3).fill("rejection"),
  "exception",
  "tooManyWrites",
];

export interface ReleaseParts {
  readonly world: World;
  readonly history: History;
  readonly random: Random;
  readonly hasViews: boolean;
  /** Every handler calls it. Returns whether it has cancelled a call. */
  readonly mayCancel: (term: Term, operation: number) => boolean;
}

/** What the handlers and queries of one process know about it. */
interface Process {
  readonly id: NodeId;
  term: Term;
  appliedIndex: () => LogIndex;
}

export function changingReleases(parts: ReleaseParts): MachineDriver<TestReplica> {
  return {
    ...typedDriver(defineDatabase({ tables: {}, commands: {} }), SILENT),
    open: async (context) => {
      const process: Process = { id: context.id, term: 0n, appliedIndex: () => 0n };
      const replica = await typedDriver(newRelease(parts, process), SILENT).open(context);
      process.appliedIndex = () => replica.stateMachine.appliedIndex;
      return { ...replica, stateMachine: observed(replica.stateMachine, parts.history, process) };
    },
  };
}

function newRelease(
  { world, history, random, hasViews, mayCancel }: ReleaseParts,
  process: Process,
): Machine {
  const release = random.int(0, 2 ** 30);
  const deleteShare = random.between(0.1, 0.6);
  const fields: Fields = [random.pick(FIELDS), ...random.shuffled(FIELDS).slice(random.int(1, 4))];
  const stamped = (operation: number) => ({ operation, release });
  const accepted = z.number().refine((operation) => (operation + release) % 40 !== 0);
  history.sortedBy.set(process.id, fields[0]);
  const sorted = table<number, Row>().index("sorted", fields);
  const tables = {
    // A view that moves between nodes needs an index that all releases have.
    rows: hasViews ? sorted.index("byGroup", ["group"]) : sorted,
    /** Shows which runs took effect. */
    receipts: table<number, string>(),
  };
  const input = random.chance(0.2)
    ? accepted.transform(async (id) => stamped(id))
    : accepted.transform(stamped);
  const apply = (
    { rows, receipts }: DatabaseTransaction<typeof tables>,
    { operation, release: validatedBy }: ReturnType<typeof stamped>,
    { index, reject }: CommandContext,
  ): unknown => {
    const { term } = process;
    const id = history.runs.length;
    const program = programOf(random.int(0, 2 ** 31), id, deleteShare);
    const seen = program(rows, ({ reverse, limit }) => rows.index("sorted").range({ reverse, limit }));
    const ending = random.pick(ENDINGS);
    const hasOwnSchema = validatedBy === release;
    history.runs.push({ id, operation, index, term, hasOwnSchema, program, fields, seen, ending });
    world.note(`node ${process.id}`, `run ${id} of operation ${operation} at index ${index}: ${ending}`);
    receipts.put(id, ending === "tooManyWrites" ? "x".repeat(MAX_ENTRY_BYTES) : "");
    if (mayCancel(term, operation)) history.disturbedTerms.add(term);
    if (ending === "exception") throw new Error(`run ${id} threw`);
    return ending === "rejection" ? reject("refused", "refused", id) : id;
  };
  const names = [LASTING_COMMAND, random.pick(["oldName", "newName"])];
  return defineDatabase({
    tables,
    commands: Object.fromEntries(names.map((name) => [name, { input, apply }])),
    queries: {
      scan: ({ rows }): Scan => ({ rows: [...rows.range()], appliedIndex: process.appliedIndex() }),
      receipts: ({ receipts }) => Array.from(receipts.range(), ([run]) => run),
    },
    ...(hasViews && { views: { selected: (selection: object) => selection } }),
    changeHistory: { maxChanges: 10 },
  });
}

/** Records the entries that the node computes, and what becomes of them. */
function observed(machine: StateMachine, history: History, process: Process): StateMachine {
  const evaluate = machine.evaluate?.bind(machine);
  return intercept(machine, {
    evaluate:
      evaluate &&
      ((command, position) => {
        const { index, term } = position;
        const nextRun = history.runs.length;
        process.term = term;
        const data = evaluate(command, position);
        const entry = data instanceof Promise ? undefined : decodeWrites(data);
        if (entry !== undefined)
          history.entries.set(entry.id, {
            index,
            term,
            base: entry.base,
            appliedIndex: machine.appliedIndex,
            run: history.runs[nextRun],
          });
        return data;
      }),
    apply: async (commands, ...rest) => {
      const results = await machine.apply(commands, ...rest);
      for (const [at, { index, data }] of commands.slice(0, results.length).entries()) {
        const entry = history.entries.get(decodeWrites(data)?.id ?? "");
        const isStale = outcomeText(results[at] ?? new Uint8Array()) === Outcome.stale;
        if (entry !== undefined) entry.committed ??= { index, isStale };
      }
      return results;
    },
  });
}
