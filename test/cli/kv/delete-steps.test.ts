// `delete --in-parts` against a minimal store. The exit status and message stay accurate when it is interrupted before or after
// any part.

import { expect, test } from "vitest";
import { toCommandError } from "../../../src/cli/client-session.js";
import { deleteInParts } from "../../../src/cli/commands/delete.js";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { PlacementError } from "../../../src/client/error.js";

/** The request never arrives, or its response is lost. */
type Cut = "request" | "response";

const KEYS = 25_000;
const PARTS = [10_000, 10_000, 5_000];

class Store {
  left = KEYS;
  #calls = 0;

  constructor(private readonly cut?: { readonly part: number; readonly at: Cut }) {}

  async deleteRange(_keys: unknown, { limit = KEYS }: { readonly limit?: number | undefined } = {}) {
    const cut = this.cut?.part === this.#calls ? this.cut.at : undefined;
    this.#calls += 1;
    if (cut === "request") throw new PlacementError("no leader", "noLeader", "notApplied", "h:1", undefined);
    const deleted = Math.min(limit, this.left);
    this.left -= deleted;
    if (cut === "response")
      throw new PlacementError("cut off", "connectionLost", "unknown", "h:1", undefined);
    return { deleted, revision: BigInt(this.#calls), refused: false, more: this.left > 0, entries: [] };
  }
}

test("sums the deleted keys of all parts", async () => {
  const store = new Store();
  expect(await deleteInParts(store, { prefix: "k" })).toMatchObject({ deleted: KEYS, revision: 3n });
  expect(store.left).toBe(0);
});

test("continues while the store reports more keys, even after a short part", async () => {
  const store = new Store();
  const deleteRange = (keys: unknown) => store.deleteRange(keys, { limit: 4_000 });
  expect(await deleteInParts({ deleteRange }, { prefix: "k" })).toMatchObject({
    deleted: KEYS,
    revision: 7n,
  });
});

test.each<Cut>(["request", "response"])(
  "reports accurately when any %s is lost, and a rerun deletes the rest",
  async (at) => {
    for (const part of PARTS.keys()) {
      const store = new Store({ part, at });
      const error = toCommandError(await deleteInParts(store, { prefix: "k" }).catch((thrown) => thrown));
      const before = PARTS.slice(0, part).reduce((sum, keys) => sum + keys, 0);
      const certain = before === 0 ? ExitStatus.unavailable : ExitStatus.failed;
      const printed = `${before} keys were already deleted`;
      expect(error).toMatchObject({
        exitStatus: at === "response" ? ExitStatus.outcomeUnknown : certain,
        message: before === 0 ? expect.not.stringContaining("deleted") : expect.stringContaining(printed),
      });
      const { left } = store;
      expect(await deleteInParts(store, { prefix: "k" })).toMatchObject({ deleted: left, more: false });
    }
  },
);
