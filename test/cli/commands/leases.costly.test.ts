// `lease`, `lock` and `bench` against an in-memory store: exit statuses for missing and lost leases and for locked commands, and
// cleanup. Simulated time advances only when nothing else happens.

import { expect, onTestFinished, test, vi } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { runProgram } from "../../../src/cli/program.js";
import { startMemoryNode, turnsUntil } from "../../store/memory-node.js";
import { inTime } from "../../support/simulated-time.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { simulateTimeInEachTest } from "../surroundings.js";

simulateTimeInEachTest();

const TO_NODE = ["-e", "node:1"];

async function newStore() {
  const { transport } = await startMemoryNode(onTestFinished);
  const asked = callInMemory(() => transport);
  const command = (words: string, ...others: readonly string[]) =>
    inTime(runInProcess(...words.split(" "), ...TO_NODE, ...others));
  return { asked, command };
}

/** Revokes all leases as soon as the command reports that it has one. */
async function runUntilLost(pattern: RegExp, ...args: readonly string[]) {
  const lines: string[] = [];
  const notes: string[] = [];
  const into = (printed: string[]) => (text: string) => {
    printed.push(text);
    if (pattern.test(text)) void revokeAll();
  };
  const status = await inTime(runProgram(args, { line: into(lines), bytes: () => {}, note: into(notes) }));
  return { status, lines, notes };
}

async function revokeAll(isMeant: (id: string) => boolean = () => true): Promise<void> {
  const { lines } = await runInProcess("lease", "list", "--json", ...TO_NODE);
  const ids = lines.map((line): string => JSON.parse(line).id);
  for (const id of ids.filter(isMeant)) await runInProcess("lease", "revoke", id, ...TO_NODE);
}

test("exits with 3 for a missing lease and with 7 for a lost one", async () => {
  const { command } = await newStore();
  expect((await command("lease keep 5")).status).toBe(ExitStatus.notFound);
  expect(await command("lease revoke 5")).toMatchObject({
    status: ExitStatus.notFound,
    lines: [],
    notes: "lease 5: no such lease",
  });
  expect((await command("put k v --lease 5")).status).toBe(ExitStatus.notFound);
  await command("lease grant --id 5 --ttl-ms 2000");
  expect((await command("lease grant --id 5")).status).toBe(ExitStatus.failed);
  await command("put k v --lease 5");
  expect(
    await runUntilLost(/^lease 5: renewed for 2000 ms$/, "lease", "keep", "5", ...TO_NODE),
  ).toMatchObject({
    status: ExitStatus.lost,
    notes: [expect.stringMatching(/^lease 5 is lost: \w/)],
  });
  expect((await command("get k")).status).toBe(ExitStatus.notFound);
});

test("lock uses the given TTL and is released however its command exits", async () => {
  const { asked, command } = await newStore();
  const endings: readonly (readonly [status: number, command: readonly string[]])[] = [
    [0, ["true"]],
    [9, ["sh", "-c", "exit 9"]],
    [128 + 15, ["sh", "-c", "kill -TERM $$"]],
    [ExitStatus.usage, ["/no/such/command"]],
  ];
  for (const [expected, words] of endings) {
    const { status, notes } = await command("lock jobs --wait-ms 0 --ttl-ms 3000", "--", ...words);
    expect(status, notes).toBe(expected);
    expect((await command("range jobs/")).lines).toEqual([]);
    expect((await command("lease list --json")).lines).toEqual([]);
  }
  await command("lock jobs", "--", "true");
  const grants = asked.flatMap(({ method, request }) => (method === "GrantLease" ? [request] : []));
  expect(grants).toEqual([...endings.map(() => ({ ttlMs: 3_000 })), { ttlMs: 10_000 }]);
});

test("lease keep runs until a signal and does not revoke the lease", async () => {
  const { command } = await newStore();
  await command("lease grant --id 5 --ttl-ms 2000");
  const before = process.listenerCount("SIGHUP");
  const line = () => void process.emit("SIGHUP", "SIGHUP");
  const keep = runProgram(["lease", "keep", "5", ...TO_NODE], { line, bytes: () => {}, note: () => {} });
  expect([await inTime(keep), process.listenerCount("SIGHUP")]).toEqual([0, before]);
  expect((await command("lease list --json")).lines).toHaveLength(1);
});

test("a waiter names the holder, requeues if its key is lost, and gets the lock next", async () => {
  const { command } = await newStore();
  const lock = (words: string, ...others: readonly string[]) => [
    "lock",
    "jobs",
    ...words.split(" "),
    ...others,
  ];
  const notes: string[] = [];
  let holding = "";
  let next: Promise<number> | undefined;
  const wait = () =>
    runProgram(lock("--wait-ms 60000", ...TO_NODE, "--", "true"), {
      line: () => {},
      bytes: () => {},
      note: (text) => {
        notes.push(text);
        // Revokes the waiter's own lease first, then the holder's.
        if (notes.length === 1) void revokeAll((id) => id !== holding);
        if (notes.length === 2) void revokeAll((id) => id === holding);
      },
    });
  const holder = runProgram(lock("--json", ...TO_NODE, "--", "sleep", "60"), {
    line: () => {},
    bytes: () => {},
    note: (text) => {
      if (next !== undefined) return;
      const messages: { key: string } = JSON.parse(text);
      expect(messages).toEqual({
        name: "jobs",
        key: expect.stringMatching(/^jobs\//),
        revision: expect.stringMatching(/^\d+$/),
      });
      holding = `${BigInt(`0x${/^jobs\/(\w+)-/.exec(messages.key)?.[1]}`)}`;
      next = wait();
    },
  });
  expect(await inTime(holder)).toBe(ExitStatus.lost);
  expect(await inTime(next ?? Promise.reject(new Error("the second client never started")))).toBe(0);
  const waiting = expect.stringMatching(/^jobs: waiting until the holder of jobs\/\S+ releases the lock$/);
  expect(notes).toEqual([waiting, waiting, expect.stringMatching(/^jobs: locked at revision \d+$/)]);
  expect((await command("range jobs/")).lines).toEqual([]);
});

test("lock explains why it failed and does not run the command", async () => {
  const { command } = await newStore();
  await command("lease grant --id 5");
  await command("put jobs/first x --lease 5");
  const refusal = "jobs: not locked: another client holds it";
  const lock = (options: string) => command(`lock jobs ${options}`, "--", "/no/such/command");
  expect(await lock("--wait-ms 0")).toEqual({ status: ExitStatus.refused, lines: [], notes: refusal });
  // --wait-ms elapses before the first request.
  vi.spyOn(AbortSignal, "timeout").mockImplementation(() => AbortSignal.abort());
  expect(await lock("--wait-ms 500")).toMatchObject({ status: ExitStatus.refused, notes: refusal });
  // A key without a lease holds no lock.
  await command("put jobs/first x");
  expect(await lock("--wait-ms 500")).toMatchObject({
    status: ExitStatus.unavailable,
    notes: expect.stringContaining("no client holds the lock now"),
  });
});

test("lock --json prints nothing while it waits", async () => {
  const { asked, command } = await newStore();
  await command("lease grant --id 5");
  await command("put jobs/first x --lease 5");
  const locked = runInProcess("lock", "jobs", "--json", ...TO_NODE, "--", "true");
  await inTime(turnsUntil(() => asked.some(({ method }) => method === "Watch")));
  await command("lease revoke 5");
  const { status, notes } = await inTime(locked);
  expect([status, JSON.parse(notes)]).toMatchObject([0, { name: "jobs" }]);
});

test("bench follows its options and removes all of its keys", async () => {
  const { asked, command } = await newStore();
  await command("put placement-center mine");
  const kinds = async (options: string) => {
    const from = asked.length;
    const { status, lines, notes } = await command(`bench --operations 20 --json ${options}`);
    expect(status, notes).toBe(0);
    expect((await command("range --keys-only")).lines).toEqual(["placement-center"]);
    const { operations }: { operations: { operation: string; count: number }[] } = JSON.parse(lines[0] ?? "");
    const requests = asked.slice(from).filter(({ method }) => method === "Txn");
    return {
      operations: operations.map(({ operation, count }) => [operation, count]),
      txns: requests.length,
    };
  };
  // Keys are written and removed in batches of 100.
  expect(await kinds("--keys 850 --reads 0")).toEqual({ operations: [["set", 20]], txns: 9 + 9 });
  expect(await kinds("--keys 5 --reads 100")).toEqual({ operations: [["get", 20]], txns: 1 + 1 });
  expect(await kinds("--keys 5 --reads 100 --serializable")).toMatchObject({
    operations: [["get-serializable", 20]],
  });
  // Only one such value fits in a transaction.
  expect(await kinds("--keys 3 --value-bytes 131073 --reads 100")).toMatchObject({ txns: 3 + 1 });
});
