// Tests that random rows survive an export and an import, up to the largest that a command can store.

import { join } from "node:path";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { runProgram } from "../../../src/cli/program.js";
import { toJsonText } from "../../../src/database/protocol/values/json-text.js";
import type { TableKey } from "../../../src/database/tables/table-keys.js";
import { defineDatabase, table } from "../../../src/index.js";
import { DEFAULT_LIMITS } from "../../../src/raft/runtime/options.js";
import { startCluster, TICK_MS } from "../../support/nodes.js";
import { propertyRuns } from "../../support/property.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { anyKey, anyValue } from "./random-rows.js";

type Row = readonly [key: TableKey, value: unknown];

/** Each has another size in a row than in a file or a request. */
const FILLERS = ['"', "\\", "\\n", "\n", "\0", "\x7f", "\u202e", "😀", "\ud800"];

async function startDatabase(count: number, limits: object) {
  let next: Row = [0, 0];
  const machine = defineDatabase({
    tables: { rows: table<TableKey, unknown>(), copy: table<TableKey, unknown>() },
    commands: {
      // A short name, no input and no result leave the most space for the row.
      p: { apply: ({ rows }) => void rows.put(...next) },
      clear: {
        apply({ rows, copy }) {
          for (const each of [rows, copy]) each.delete(next[0]);
        },
      },
    },
    queries: { both: ({ rows, copy }) => [[...rows.range()], [...copy.range()]] },
  });
  const { replica: node, address } = await startCluster(count, {
    machine,
    tickIntervalMs: TICK_MS,
    ...limits,
  });
  const file = join(temporaryFolder(), "rows.jsonl");

  async function run(...args: string[]): Promise<void> {
    const notes: string[] = [];
    const output = { line: () => {}, bytes: () => {}, note: (text: string) => void notes.push(text) };
    const cluster = ["-e", address, "--deadline-ms", "60000"];
    expect([await runProgram(["table", ...args, ...cluster], output), notes]).toEqual([0, []]);
  }

  /** Stores the value with `bytes` of padding, or with as many as fit. */
  async function store([key, value]: Row, filler: string, bytes: number): Promise<void> {
    const fillerBytes = Buffer.byteLength(JSON.stringify(filler)) - 2;
    next = [key, [value, filler.repeat(bytes / fillerBytes) + "x".repeat(bytes % fillerBytes)]];
    await node.commands.p().catch((error: Error) => {
      const [, size, limit] =
        /have (\d+) bytes, but an entry holds (\d+)/.exec(error.message) ?? expect.fail(error.message);
      return store([key, value], filler, bytes - (Number(size) - Number(limit)));
    });
  }

  return async (row: Row, filler: string, bytes: number): Promise<void> => {
    await store(row, filler, bytes);
    await run("export", "rows", "-o", file, "--overwrite");
    await run("import", "copy", file);
    const [stored, imported] = await node.queries.both();
    // A diff of such rows would take long.
    expect([imported?.length, toJsonText(imported) === toJsonText(stored)]).toEqual([1, true]);
    await node.commands.clear();
  };
}

test("rows survive up to the size that a message between members allows", async () => {
  const maxMessageBytes = 256 * 1024;
  const roundTrip = await startDatabase(2, {
    transportLimits: { maxMessageBytes, maxEnvelopeBytes: maxMessageBytes },
  });
  const bytes = fc.oneof(fc.constant(maxMessageBytes), fc.nat(maxMessageBytes));
  const rows = fc.property(fc.tuple(anyKey, anyValue), fc.constantFrom(...FILLERS), bytes, roundTrip);
  await fc.assert(rows, { ...propertyRuns(8), endOnFailure: true });
});

test("the largest rows survive with the default limits, even if they have an object twice", async () => {
  const roundTrip = await startDatabase(1, {});
  const shared = anyValue.map((value) => Array(2).fill({ value, text: "x".repeat(10_000) }));
  const bytes = fc.constant(DEFAULT_LIMITS.maxProposalBytes);
  const rows = fc.property(fc.tuple(anyKey, shared), fc.constantFrom(...FILLERS), bytes, roundTrip);
  await fc.assert(rows, { ...propertyRuns(3), endOnFailure: true });
});
