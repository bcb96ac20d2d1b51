// The demo on fake nodes. It does what it prints, succeeds only if every member has every acknowledged write, and always cleans
// up.

import { appendFileSync, existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { Code, ConnectError } from "@connectrpc/connect";
import { describe, expect, test, vi } from "vitest";
import { runDemo } from "../../../src/cli/demo/demo-script.js";
import { ConnectDialer } from "../../../src/protocol/connect-dialer.js";
import { inTime } from "../../support/simulated-time.js";
import type { StandIn } from "../stand-ins.js";
import { SharedStore, STEP_MS, type Troubles } from "./shared-store.js";

const RECORDS = 16;

interface Circumstances extends Troubles {
  readonly firstLeader?: number;
  readonly count?: number;
  readonly signal?: AbortSignal;
}

/** `transcript` holds the printed lines and, prefixed with `>`, what happens to the nodes. */
async function run({ firstLeader = 2, count = RECORDS, signal, ...troubles }: Circumstances = {}) {
  const transcript: string[] = [];
  const store = new SharedStore(firstLeader, (what) => transcript.push(`> ${what}`), troubles);
  const print = (line: string) => {
    const lagging = /caught up|compared/.test(line) ? store.lagging() : [];
    transcript.push(
      line.replace(/^ *\d+\.\d s {2}/, "") + lagging.map((id) => `, but node ${id} lags`).join(""),
    );
  };
  const close = vi.spyOn(ConnectDialer.prototype, "close");
  const records = Array.from({ length: count }, (_, at) => ({ key: `r${at}`, value: Uint8Array.of(at) }));
  const ended = runDemo(records, print, signal ?? new AbortController().signal);
  const outcome = await inTime(ended).catch((error: unknown) => error);
  // Lets the killed processes exit.
  await new Promise((resolve) => setImmediate(resolve));

  const { nodes } = store;
  const running = nodes.filter(({ ending }) => ending === undefined).map(({ id }) => id);
  const open = [...new Set(vi.mocked(ConnectDialer.prototype.dial).mock.contexts)].filter(
    (dialer) => !close.mock.contexts.includes(dialer),
  );
  expect({ running, clients: open.length, hasFolder: existsSync(folderOf(nodes)) }).toEqual({
    running: [],
    clients: 0,
    hasFolder: false,
  });
  return { outcome, transcript, nodes };
}

const folderOf = ([first]: readonly StandIn[]) => dirname(first?.after("--data") ?? "");
const changesIn = (transcript: readonly string[]) => transcript.filter((line) => /^> (?!node)/.test(line));
const CHANGES = ["> add 4 where node 4 is", "> promote 4", "> transfer to 4", "> remove 3"];
const refusal = () => new ConnectError("not now", Code.PermissionDenied);

test("each step starts after the previous one has completed", async () => {
  const { outcome, transcript, nodes } = await run();
  expect(transcript).toEqual([
    "starting 3 nodes, each a process of its own, with LMDB on disk",
    "> node 1 starts",
    "> node 2 starts",
    "> node 3 starts",
    "node 2 leads",
    "writing 16 records, 4 at a time",
    expect.stringMatching(/^(8|9|10|11) acknowledged; killing the leader, node 2, with SIGKILL$/),
    expect.stringMatching(/^writes resumed \d+ ms after the kill$/),
    "16 of 16 records acknowledged",
    "restarting node 2 with its data on disk",
    "> node 2 starts",
    "node 2 has caught up",
    "starting node 4 and adding it as a learner",
    "> node 4 joins",
    "> add 4 where node 4 is",
    "node 4 has caught up; promoting it to a voter",
    "> promote 4",
    "transferring leadership to node 4",
    "> transfer to 4",
    "node 4 leads",
    "removing node 3",
    "> remove 3",
    "> node 3 stops",
    ...["node 1", "node 2", "node 4", "linearizable"].map(
      (who) => `${who}: 16 records read back and compared`,
    ),
  ]);
  expect(outcome).toEqual({
    records: RECORDS,
    acknowledged: RECORDS,
    lost: 0,
    failoverMs: expect.toSatisfy((ms) => ms >= STEP_MS && ms < 2 * STEP_MS),
    seconds: expect.closeTo(performance.now() / 1_000, 0),
  });

  const [first, killed, , again] = nodes;
  expect(again?.args).toEqual(killed?.args);
  const members = nodes.slice(0, 3).map(({ id, listen }) => `${id}=${listen}`);
  expect(first?.after("--members")).toBe(members.join());
  expect(nodes.map((node) => node.after("--cluster-id"))).toEqual(nodes.map(() => "demo"));
  const places = nodes.flatMap((node) => ["--listen", "--http", "--data"].map((flag) => node.after(flag)));
  expect(new Set(places).size, "distinct addresses and folders for four nodes").toBe(4 * 3);
});

test("does not remove the killed node, whose data must still be compared", async () => {
  const { transcript } = await run({ firstLeader: 3 });
  expect(transcript).toEqual(
    expect.arrayContaining(["> remove 2", "node 3: 16 records read back and compared"]),
  );
});

test.each<[string, NonNullable<Troubles["loss"]>, number]>([
  ["the restarted node lacks two", (node, key) => (node === 2 && /^r1[01]$/.test(key) ? "" : undefined), 2],
  ["only a linearizable read misses one", (node, key) => (node === 0 && key === "r15" ? "" : undefined), 1],
  ["one has a different value on all nodes", (_, key) => (key === "r0" ? "x" : undefined), 1],
])("counts records as lost when %s", async (_, loss, lost) => {
  expect((await run({ loss })).outcome).toMatchObject({ acknowledged: RECORDS, lost });
});

test("retries a rejected or undone change, but not one whose response was lost", async () => {
  const attempts: string[] = [];
  const attemptsAt = (change: string) => attempts.filter((attempt) => attempt === change).length;
  const isChecked = (change: string) => /^(transfer|remove)/.test(change);
  const { outcome, transcript } = await run({
    before: (change) => {
      attempts.push(change);
      if (attemptsAt(change) === 1) throw refusal();
    },
    isUndone: (change) => isChecked(change) && attemptsAt(change) === 2,
    losesResponse: isChecked,
  });
  expect(outcome).toMatchObject({ lost: 0 });
  expect(changesIn(transcript)).toEqual(CHANGES);
});

describe("failures", () => {
  const failure = (message: string) => ({ exitStatus: 1, reason: "demoFailed", message });
  const whilePromoting =
    (happens: (nodes: readonly StandIn[]) => void): NonNullable<Troubles["before"]> =>
    (change, nodes) => {
      if (change !== "promote 4") return;
      happens(nodes);
      throw refusal();
    };

  test("fails when a node exits unexpectedly, and prints the end of each log", async () => {
    const lines = Array.from({ length: 21 }, (_, at) => `line ${at}`);
    const { outcome, transcript } = await run({
      before: whilePromoting((nodes) => {
        if (nodes[2]?.ending !== undefined) return;
        appendFileSync(join(folderOf(nodes), "logs", "node-3.jsonl"), `${lines.join("\n")}\n`);
        nodes[2]?.end(1);
      }),
    });
    expect(outcome).toMatchObject(failure("node 3 exited unexpectedly"));
    const heading = (id: number) => `--- end of the log of node ${id}`;
    expect(transcript.slice(transcript.indexOf(heading(1))).filter((line) => line !== "")).toEqual([
      heading(1),
      heading(2),
      heading(3),
      ...lines.slice(1),
      heading(4),
    ]);
  });

  test("fails when a step takes over 30 seconds, and reports the last response", async () => {
    let attempts = 0;
    const { outcome } = await run({
      before: async (change) => {
        if (change !== "promote 4") return;
        attempts += 1;
        await vi.advanceTimersByTimeAsync(1_000);
        throw refusal();
      },
    });
    expect(outcome).toMatchObject(
      failure(
        expect.stringMatching(
          /^timed out after 30 s waiting for promoting it; the last response was: .*not now/,
        ),
      ),
    );
    expect(attempts).toBeCloseTo(30, -1);
  });

  test("fails without printing the logs when it is cancelled", async () => {
    const over = new AbortController();
    const { outcome, transcript } = await run({
      signal: over.signal,
      before: whilePromoting(() => over.abort()),
    });
    expect(outcome).toMatchObject(failure("stopped while waiting for promoting it"));
    expect(transcript.at(-1)).toContain("promoting it to a voter");
  });

  test("fails when no write starts after the kill", async () => {
    expect((await run({ count: 2 })).outcome).toMatchObject(
      failure("the input is too small: nothing was left to write after the kill"),
    );
  });
});
