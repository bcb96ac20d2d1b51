// A model of the messages of DatabaseService.View, in simulated time: a writer is several times as fast as the link of a remote view.

import { isMessage } from "@bufbuild/protobuf";
import type { Interceptor } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { rowsFromText } from "../../../src/database/protocol/views/view-stream.js";
import {
  type DatabaseViewResponse,
  DatabaseViewResponseSchema,
} from "../../../src/gen/raftnode/database_pb.js";
import { Random } from "../../../src/testing/time/random.js";
import { delay } from "../../../src/util/delay.js";
import { systemClock } from "../../../src/util/system-clock.js";
import { MINE, type Write } from "./jobs.js";
import { simulatedNodes } from "./simulated-nodes.js";

const ROWS = 60;
const ROW_BYTES = 4_000;
const LINK_BYTES_PER_MS = 100;
const SELECTION_MS = (ROWS * ROW_BYTES) / LINK_BYTES_PER_MS;
const STEP_MS = 200;
const WRITES_PER_STEP = 15;

const idOf = (n: number): string => String(n).padStart(6, "0");
const put = (n: number, version: number, worker = MINE.worker): Write => [
  idOf(n),
  { worker, data: String(version).padEnd(ROW_BYTES) },
];

/** Each returns the nth write. */
const WRITERS: readonly [string, (n: number, random: Random) => Write[]][] = [
  ["all rows are rewritten in turn", (n) => [put(n % ROWS, n)]],
  ["half of the rows are hot", (n, random) => [put(random.int(0, ROWS / 2), n)]],
  ["rows leave and come back", (n, random) => [put(random.int(0, ROWS), n, random.pick([7, 7, 8]))]],
  ["rows pass through a queue", (n) => [[idOf(n)], put(n + ROWS, n)]],
];

function slowLink(received: DatabaseViewResponse[]): Interceptor {
  return (next) => async (request) => {
    const response = await next(request);
    if (!response.stream) return response;
    const message = (async function* () {
      for await (const each of response.message) {
        if (isMessage(each, DatabaseViewResponseSchema)) {
          await delay(systemClock, each.rowsText.length / LINK_BYTES_PER_MS, request.signal);
          received.push(each);
        }
        yield each;
      }
    })();
    return { ...response, message };
  };
}

test.each(WRITERS)(
  "while %s, a load ends, and the copy lags by about twice the time of its selection",
  async (_, writer) => {
    const random = new Random(1);
    const { cluster, connect, write, advance } = await simulatedNodes();
    const selected = new Map<unknown, unknown>();
    const states: { index: bigint; atMs: number; rows: typeof selected }[] = [];
    const apply = async (writes: Write[]): Promise<void> => {
      await write(...writes);
      for (const [id, job] of writes) {
        if (job?.worker === MINE.worker) selected.set(id, job);
        else selected.delete(id);
      }
      states.push({
        index: (await cluster.leader()).raft.commit,
        atMs: performance.now(),
        rows: new Map(selected),
      });
    };
    const rowsAt = (at: bigint) => states.findLast(({ index }) => index <= at)?.rows;
    let written = 0;
    const writeFor = async (durationMs: number, afterStep?: () => void): Promise<void> => {
      for (let ms = 0; ms < durationMs; ms += STEP_MS) {
        await apply(Array.from({ length: WRITES_PER_STEP }, () => writer(written++, random)).flat());
        await advance(STEP_MS);
        afterStep?.();
      }
    };
    await apply(Array.from({ length: ROWS }, (_, n) => put(n, -1)));

    const received: DatabaseViewResponse[] = [];
    const opening = connect({ interceptors: [slowLink(received)] }).views.ofWorker(7);
    await writeFor(4 * SELECTION_MS);
    expect(received.map(({ isComplete }) => isComplete)).toContain(true);
    const view = await opening;
    await writeFor(5 * SELECTION_MS, () => {
      const missing = states.find(({ index }) => index > view.index);
      expect(performance.now() - (missing?.atMs ?? performance.now())).toBeLessThan(2.5 * SELECTION_MS);
    });
    expect(new Map(view.tables.jobs)).toEqual(rowsAt(view.index));
    expect(received.filter(({ reset }) => reset)).toHaveLength(1);
    checkMessages(received, rowsAt);
  },
);

/** Complete messages lead to states. After the load, the way to the next state has each row once, and deletes only rows of the last. */
function checkMessages(messages: readonly DatabaseViewResponse[], rowsAt: (index: bigint) => unknown): void {
  const rows = new Map<unknown, unknown>();
  let sent: unknown[] | undefined;
  for (const { rowsText, index, isComplete } of messages) {
    for (const { key, value, deleted } of rowsFromText(rowsText, ["jobs"])) {
      expect(sent ?? []).not.toContain(key);
      if (sent !== undefined && deleted) expect([...rows.keys()]).toContain(key);
      sent?.push(key);
      if (deleted) rows.delete(key);
      else rows.set(key, value);
    }
    if (!isComplete) continue;
    expect(rows).toEqual(rowsAt(index));
    sent = [];
  }
}
