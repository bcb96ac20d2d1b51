// Each of these bugs breaks one guarantee of views. See ../../mutants.ts for how they are applied.

import type { Mutant } from "../../mutants.js";
import { VIEWS_THEME } from "../simulation.js";

const BUGS: readonly Omit<Mutant, "theme">[] = [
  {
    name: "write routed only by its new value",
    why: "a row that moves to another range of an index stays in the copy",
    find: "if (from !== undefined && from !== to) ranges.visit(from, note);",
    replace: "if (from !== undefined && to === undefined) ranges.visit(from, note);",
  },
  {
    name: "no load after a snapshot",
    why: "the copy misses the writes that the snapshot has brought",
    find: "this.observer?.replaced();",
    replace: "",
  },
  {
    name: "opening not linearizable",
    why: "a copy misses acknowledged commands, or goes back on another node",
    find: "this.#openNow(selection, options.signal), limits)",
    replace: 'this.#openNow(selection, options.signal), { ...limits, consistency: "serializable" })',
  },
  {
    name: "copy shows an incomplete update",
    why: "a reader sees a part of a command",
    find: "for (const row of rows) this.#hold(row);",
    replace: "for (const row of rows) this.#write(row);",
  },
  {
    name: "no deletions after a load",
    why: "a loop keeps the rows that were deleted while the view was not connected",
    find: "if (!loaded.rows.get(table)?.has(id))",
    replace: "if (false)",
  },
  {
    name: "changes dropped during a load",
    why: "the rows of earlier slices are outdated",
    find: "cursors.every((cursor) => cursor.read(batch));",
    replace: "cursors.every((cursor) => cursor.read(this.isLoading ? { rows: [], bytes: 0 } : batch));",
  },
  {
    name: "round sends replaced values",
    why: "a slow reader falls ever further behind",
    find: "if (!this.#isInRound(change.next) && this.#contains(change.to))",
    replace:
      "if (this.#contains(change.to) && (!this.#isInRound(change.next) || change.next.next === undefined && this.#contains(change.next.to)))",
  },
  {
    name: "sync does not wait for the copy",
    why: "updates are still on their way when it resolves",
    find: "target !== undefined && this.index >= target;",
    replace: "target !== undefined;",
  },
  {
    name: "merged difference loses its first value",
    why: "a slow loop gets a previous value that it has never had",
    find: "this.#differences.get(id) ?? difference;",
    replace: "difference;",
  },
];

export const VIEW_MUTANTS = BUGS.map((bug) => ({ ...bug, name: `views: ${bug.name}`, theme: VIEWS_THEME }));
