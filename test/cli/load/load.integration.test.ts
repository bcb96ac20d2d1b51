// `bench` and its load generator against a fake key-value service.

import { Code, ConnectError, type ServiceImpl } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { writeLoadKeys } from "../../../src/cli/commands/bench.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { transportLimits } from "../../../src/raft/transport/limits.js";
import { listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { soon } from "../../store/memory-node.js";
import { runInProcess } from "../recorded-output.js";

async function listen(service: Partial<ServiceImpl<typeof KvService>>): Promise<string> {
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    limits: transportLimits(),
    logger: SILENT,
    shutdownGraceMs: 20,
    routes: (router) => router.service(KvService, service),
  });
  onTestFinished(() => listener.close());
  return `127.0.0.1:${listener.address.port}`;
}

test("bench can be stopped during setup, and explains how to remove leftover keys", async () => {
  let isRemovable = true;
  const txn = () => {
    process.emit("SIGHUP", "SIGHUP");
    return { revision: 1n, succeeded: true };
  };
  const range = () => {
    if (!isRemovable) throw new ConnectError("no", Code.PermissionDenied);
    return { revision: 1n };
  };
  const bench = ["bench", "--keys", "1000000", "--seconds", "1", "-e", await listen({ txn, range })];
  expect(await runInProcess(...bench)).toEqual({ status: 128 + 1, lines: [], notes: "" });
  isRemovable = false;
  expect(await runInProcess(...bench)).toMatchObject({
    status: 1,
    notes: expect.stringMatching(
      /keys are left; .* delete --prefix placement-center-bench\/\w+\/ --in-parts/,
    ),
  });
});

test("a failed setup transaction waits for those in flight and starts no more", async () => {
  const client = new PlacementClient({ endpoints: ["h:1"] });
  onTestFinished(() => client.close());
  const pending: (() => void)[] = [];
  const txn = vi
    .spyOn(client, "txn")
    .mockRejectedValueOnce(new Error("disk full"))
    .mockImplementation(
      () =>
        new Promise((resolve) => pending.push(() => resolve({ revision: 1n, succeeded: true, results: [] }))),
    );
  const written = writeLoadKeys(
    client,
    "k/",
    10_000,
    new Uint8Array(),
    new AbortController().signal,
    () => {},
  );
  expect(await soon(written.catch(String)), "it settled before its other transactions").toBeUndefined();
  const started = txn.mock.calls.length;
  for (const end of pending.splice(0)) end();
  expect(await soon(written.catch(String))).toBe("Error: disk full");
  expect(txn).toHaveBeenCalledTimes(started);
});

test.each([100, 60_000])("bench runs for the given duration with a latency of %i ms", async (ms) => {
  vi.useFakeTimers({ toFake: ["performance"] });
  onTestFinished(() => {
    vi.useRealTimers();
  });
  const set = () => {
    vi.advanceTimersByTime(ms);
    return { revision: 1n };
  };
  const endpoint = await listen({ set, range: () => ({ revision: 1n }), txn: () => ({ succeeded: true }) });
  const bench = "bench --keys 1 --reads 0 --in-flight 1 --deadline-ms 100000 --json".split(" ");
  const seconds = (20 * ms) / 1_000;
  const { lines } = await runInProcess(...bench, "--seconds", `${seconds}`, "-e", endpoint);
  const about = expect.toSatisfy((measured: number) => Math.abs(measured / ms - 1) < 0.001);
  expect(JSON.parse(lines[0] ?? "")).toMatchObject({
    seconds,
    inFlight: 1,
    keys: 1,
    valueBytes: 256,
    operations: [{ count: 20, perSecond: expect.closeTo(1_000 / ms, 1), p50Ms: about, maxMs: about }],
  });
});

test("bench prints a row per operation, honours --reads, and fails if one kind fails", async () => {
  vi.useFakeTimers({ toFake: ["performance"] });
  onTestFinished(() => {
    vi.useRealTimers();
    vi.restoreAllMocks();
  });
  let writes = 0;
  let operations = 0;
  const respondAfter = (ms: number) => {
    vi.advanceTimersByTime(ms);
    operations += 1;
  };
  // The first 100 operations are writes that take 1 to 100 ms, and the last one is a read.
  vi.spyOn(Math, "random").mockImplementation(() => (operations < 100 ? 0.3 : 0.29));
  const endpoint = await listen({
    range: () => ({ revision: 1n }),
    txn: () => ({ revision: 1n, succeeded: true }),
    set: () => {
      writes += 1;
      respondAfter(writes);
      return { revision: 1n };
    },
    get: () => {
      respondAfter(0);
      throw new ConnectError("no", Code.PermissionDenied);
    },
  });
  const bench = "bench --keys 7 --value-bytes 9 --reads 30 --in-flight 1 --operations 101".split(" ");
  const { status, lines } = await runInProcess(...bench, "-e", endpoint);
  const [, ...rows] = lines.slice(0, 3).map((line) => line.split(/ +/));
  const about = (...figures: number[]) => figures.map((figure) => expect.closeTo(figure, 0));
  expect(rows[0]?.slice(1).map(Number)).toEqual(about(100, 20, 50, 90, 99, 100, 0));
  expect(rows[1]).toEqual(["get", "0", "0", "-", "-", "-", "-", "1"]);
  expect([status, lines[4]]).toEqual([1, "5.0 s, 1 in flight, 7 keys, values of 9 bytes"]);
});
