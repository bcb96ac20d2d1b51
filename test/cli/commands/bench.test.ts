// `raft-node bench` against a minimal store: its load, its report and the cleanup of its keys.

import { Code, ConnectError, createRouterTransport, type ServiceImpl } from "@connectrpc/connect";
import { expect, test, vi } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { PlacementError } from "../../../src/client/error.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { inTime } from "../../support/simulated-time.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { recordProgress } from "../streams.js";
import { simulateTimeInEachTest } from "../surroundings.js";

simulateTimeInEachTest();

const DONE = { revision: 1n };
const hangUp = () => void process.emit("SIGHUP", "SIGHUP");
const refuse = (code = Code.PermissionDenied): never => {
  throw new ConnectError("no", code);
};

/** @returns the keys that transactions have left in the store */
function storeWith(responses: Partial<ServiceImpl<typeof KvService>>): ReadonlySet<string> {
  const keys = new Set<string>();
  const node = createRouterTransport(({ service }) =>
    service(KvService, {
      exists: () => DONE,
      set: () => DONE,
      range: () => ({ ...DONE, entries: [...keys].map((key) => ({ key })) }),
      txn: ({ success }) => {
        for (const { operation } of success) {
          if (operation.case === "set") keys.add(operation.value.key);
          if (operation.case === "delete") keys.delete(operation.value.key);
        }
        return { ...DONE, succeeded: true };
      },
      ...responses,
    }),
  );
  callInMemory(() => node);
  return keys;
}

const bench = (options: string) =>
  inTime(runInProcess(...`bench -e h:1 --keys 3 --reads 0 ${options}`.split(" ")));

test("keeps the requested number of operations in flight, on keys unique to the run", async () => {
  const written: { key: string; bytes: number; atOnce: number }[] = [];
  let atOnce = 0;
  storeWith({
    set: async ({ key, value }) => {
      atOnce += 1;
      written.push({ key, bytes: value.length, atOnce });
      await new Promise((resolve) => setTimeout(resolve, 40));
      atOnce -= 1;
      return DONE;
    },
  });
  vi.spyOn(Math, "random").mockReturnValue(0.99);
  for (const bytes of [5, 0]) await bench(`--in-flight 4 --operations 6 --value-bytes ${bytes}`);
  expect(Math.max(...written.map((each) => each.atOnce))).toBe(4);
  expect(new Set(written.map(({ bytes }) => bytes))).toEqual(new Set([5, 0]));
  const lastKey = expect.stringMatching(/^placement-center-bench\/[0-9a-f]{16}\/0*2$/);
  expect([...new Set(written.map(({ key }) => key))]).toEqual([lastKey, lastKey]);
});

test("a signal stops the load, prints the result and removes the keys", async () => {
  const keys = storeWith({
    set: () => {
      hangUp();
      return DONE;
    },
  });
  const { status, lines } = await bench("--in-flight 1 --operations 5 --json");
  expect([status, JSON.parse(lines.join()), keys.size]).toMatchObject([0, { operations: [{ count: 1 }] }, 0]);
});

test("a second signal skips the cleanup and explains how to remove the keys", async () => {
  const keys = storeWith({
    set: () => {
      hangUp();
      vi.advanceTimersByTime(1_000);
      hangUp();
      return DONE;
    },
  });
  const { status, notes } = await bench("--in-flight 1");
  const [, prefix = "none"] = /keys are left; .* delete --prefix (\S+) --in-parts$/.exec(notes) ?? [];
  expect([status, [...keys].filter((key) => key.startsWith(prefix)).length]).toEqual([ExitStatus.failed, 3]);
});

test("removes the keys already written when the setup fails", async () => {
  const keys = storeWith({});
  const full = new PlacementError("the disk is full", "noSpace", "notApplied", "h:1", undefined);
  vi.spyOn(PlacementClient.prototype, "txn").mockRejectedValueOnce(full);
  const { status, notes } = await bench("--keys 150");
  expect([status, notes, keys.size]).toEqual([ExitStatus.failed, "error: the disk is full", 0]);
});

test("does not suggest a cleanup if no key could be written", async () => {
  storeWith({ txn: () => refuse(), range: () => refuse() });
  expect(await bench("--operations 1")).toMatchObject({
    status: ExitStatus.failed,
    notes: expect.not.stringContaining("keys are left"),
  });
});

test("counts failures per operation and per reason", async () => {
  const codes = [Code.PermissionDenied, Code.InvalidArgument, Code.PermissionDenied];
  storeWith({ set: () => refuse(codes.shift()) });
  const { lines } = await bench("--in-flight 1 --operations 3");
  expect(lines[1]).toMatch(/^set +0 .* 3$/);
  expect(lines.slice(-2)).toEqual(
    [/^set: 2 failed: permission/, /^set: 1 failed: invalid/].map((line) => expect.stringMatching(line)),
  );
});

test("reports each latency percentile in JSON and shows progress on a terminal", async () => {
  let writes = 0;
  storeWith({
    set: () => {
      writes += 1;
      vi.advanceTimersByTime(writes * 20);
      return DONE;
    },
  });
  const shown = recordProgress();
  const { lines } = await bench("--in-flight 1 --operations 100 --seconds 900 --json");
  const { operations }: { operations: Record<string, number>[] } = JSON.parse(lines.join());
  const latencies = ["p50Ms", "p90Ms", "p99Ms", "maxMs"].map((name) => operations[0]?.[name] ?? 0);
  expect(latencies.map((ms) => Math.floor(ms / 20 + 0.2))).toEqual([50, 90, 99, 100]);
  expect([shown()[0], shown().at(-1)]).toEqual(["3 of 3 keys written", ""]);
  expect(shown()).toContain("1 of 900 s, 10 operations");
});
