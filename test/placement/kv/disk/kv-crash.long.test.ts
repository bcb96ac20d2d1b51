// Kills a real process, by SIGKILL, while it applies commands or restores snapshots, then opens the same files: the
// store must stand exactly at one index, no earlier than what was reported durable; a restore is whole or not at all.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { describe, expect, onTestFinished, test } from "vitest";
import { prefixSpan } from "../../../../src/placement/kv/kv-key-range.js";
import { KvStateMachine } from "../../../../src/placement/kv/kv-state-machine.js";
import { applyAll, setCommand, snapshotBytes, temporaryFolder } from "../support.js";

const CHILD = fileURLToPath(new URL("./crash-child.mjs", import.meta.url));

/** Kills the child some milliseconds after it has printed at least `least`; returns the last number. */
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

/** The store at each revision that the child's commands up to `applied` lead to. */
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

async function opened<T>(dir: string, look: (machine: KvStateMachine) => Promise<T> | T): Promise<T> {
  const machine = await KvStateMachine.open({ dir });
  try {
    return await look(machine);
  } finally {
    await machine.close();
  }
}

describe("after SIGKILL", () => {
  test("a store that was being written to holds exactly the records and the history up to its applied index", async () => {
    const dir = temporaryFolder(onTestFinished);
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

  test("a store that was being replaced by a snapshot is the one or the other", async () => {
    const dir = temporaryFolder(onTestFinished);
    const bodies: { readonly bytes: Buffer; readonly file: string }[] = [];
    for (const [at, name] of ["one", "two"].entries()) {
      const bytes = await opened(join(dir, name), async (machine) => {
        // Body number n is as of index n; the bodies share no key.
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
