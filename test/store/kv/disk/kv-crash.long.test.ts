// Sends SIGKILL to a real process while it applies commands or restores snapshots, then opens its files. The store must be
// exactly at one index, no earlier than the one reported as durable, and a restore must be atomic.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import { prefixSpan } from "../../../../src/store/kv/kv-key-range.js";
import { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { applyAll, setCommand, snapshotBytes } from "../support.js";

const CHILD = fileURLToPath(new URL("./crash-child.mjs", import.meta.url));

/** Kills the child `delayMs` after it prints a number of at least `least`. Returns the last number printed. */
async function runAndKill(args: readonly string[], least: bigint, delayMs: number): Promise<bigint> {
  const child = spawn(process.execPath, [CHILD, ...args], { stdio: ["ignore", "pipe", "pipe"] });
  let last = 0n;
  let errors = "";
  child.stderr.on("data", (chunk) => {
    errors += chunk;
  });
  const exited = once(child, "exit");
  const lines = createInterface({ input: child.stdout });
  const enough = new Promise<void>((resolve) => {
    lines.on("line", (line) => {
      last = BigInt(line);
      if (last >= least) resolve();
    });
  });
  await Promise.race([enough, exited]);
  await new Promise((resolve) => setTimeout(resolve, delayMs));
  child.kill("SIGKILL");
  await exited;
  expect(errors).toBe("");
  return last;
}

/** Returns the expected store at each revision, for the child's commands up to `applied`. */
function expectedStores(applied: bigint): readonly ReadonlyMap<string, Buffer>[] {
  const stores = [new Map<string, Buffer>()];
  for (let index = 2n; index <= applied; index += 1n) {
    const key = `key-${index % 97n}`;
    const store = new Map(stores.at(-1));
    if (index % 150n === 0n) store.clear();
    else if (index % 101n === 0n || (index % 7n === 0n && !store.delete(key))) continue;
    else if (index % 7n !== 0n) store.set(key, Buffer.alloc(Number((index * 131n) % 5_000n), `${index}`));
    stores.push(store);
  }
  return stores;
}

async function opened<T>(dir: string, inspect: (machine: KvStateMachine) => Promise<T> | T): Promise<T> {
  const machine = await KvStateMachine.open({ dir });
  try {
    return await inspect(machine);
  } finally {
    await machine.close();
  }
}

describe("recovery after SIGKILL", () => {
  test("a store killed during writes has exactly the data up to its applied index", async () => {
    const dir = temporaryFolder();
    let before = 0n;
    for (let round = 0; round < 6; round += 1) {
      const enough = before + 20n + 37n * BigInt(round);
      const reported = await runAndKill([dir, "apply"], enough, round * 3);
      before = await opened(dir, (machine) => {
        expect(machine.appliedIndex).toBeGreaterThanOrEqual(reported);
        expect(reported).toBeGreaterThanOrEqual(enough);
        const stores = expectedStores(machine.appliedIndex);
        expect([machine.revision, machine.recordCount]).toEqual([
          BigInt(stores.length - 1),
          BigInt(stores.at(-1)?.size ?? 0),
        ]);
        for (let revision = machine.revision; revision >= machine.compactedRevision; revision -= 13n) {
          const { entries } = machine.range({
            span: prefixSpan(""),
            revision,
            limit: 100,
            maxBytes: 1e6,
            keysOnly: false,
          });
          const expected = stores[Number(revision)];
          const isSame =
            entries.length === expected?.size &&
            entries.every(({ key, value }) => expected.get(key)?.equals(value));
          expect(isSame, `revision ${revision} in round ${round}`).toBe(true);
        }
        return machine.appliedIndex;
      });
    }
  });

  test("a store killed during a restore has either the old or the new state", async () => {
    const dir = temporaryFolder();
    const bodies: { readonly bytes: Buffer; readonly file: string }[] = [];
    for (const [at, name] of ["one", "two"].entries()) {
      const bytes = await opened(join(dir, name), async (machine) => {
        // Body n is at index n. The bodies share no key.
        const { data } = setCommand(0n, name, name.repeat(500_000));
        if (at === 1) await machine.apply([], 1n);
        await applyAll(machine, [{ index: BigInt(at + 1), term: 1n, data }]);
        return snapshotBytes(machine);
      });
      const file = join(dir, `${name}.body`);
      writeFileSync(file, bytes);
      bodies.push({ bytes, file });
    }
    const store = join(dir, "store");
    const files = bodies.map(({ file }) => file);
    for (let round = 0; round < 8; round += 1) {
      await runAndKill([store, "restore", ...files], BigInt(1 + round), round);
      const found = await opened(store, snapshotBytes);
      expect(
        bodies.some(({ bytes }) => bytes.equals(found)),
        `round ${round}`,
      ).toBe(true);
    }
  });
});
