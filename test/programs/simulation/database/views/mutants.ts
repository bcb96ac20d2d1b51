// Each of these bugs breaks one guarantee of views. See ../../mutants.ts for how they are applied.

import type { Mutant } from "../../mutants.js";
import { VIEWS_THEME } from "../simulation.js";

const BUGS: readonly Omit<Mutant, "theme">[] = [
  {
    name: "write routed only by its new value",
    why: "a row that moves to another range of an index stays in the copy",
    find: "rangesWith(orders, key, encodedKey, text); const left = rangesWith(orders, key, encodedKey, oldText);",
    replace:
      "rangesWith(orders, key, encodedKey, text); const left = rangesWith(orders, key, encodedKey, text ?? oldText);",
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
    find: "if (loading === undefined) this.#waiting.push(row);",
    replace: "if (loading === undefined) { this.#waiting.push(row); this.#applyWaiting(); }",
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
    find: "unread: this.#progress[at]?.unread ?? end,",
    replace: "unread: this.isLoading ? end : (this.#progress[at]?.unread ?? end),",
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
