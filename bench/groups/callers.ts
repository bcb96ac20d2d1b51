// Measures what the callers on node 1 notice when their writes are spread thinly, and while nodes stop and start.

import type { BenchProcess } from "../bench-process.js";
import { sleep, until } from "../node/cluster.js";
import type { Report } from "../report.js";
import type { TypedHostCalls, WriteOutcomes } from "./calls.js";
import { withHosts } from "./hosts.js";

/** Writes a second during a restart. */
const SAMPLING_RATE = 20;
/** Counting thousands of groups takes a process some milliseconds. */
const POLL_MS = 2_000;
/** The leaders are even when each process has this much of its share. */
const EVEN_SHARE = 0.95;

type Host = BenchProcess<TypedHostCalls>;

export interface CallersOptions {
  readonly count: number;
  readonly rates: readonly number[];
  readonly seconds: number;
}

export function measureCallers(
  options: CallersOptions,
  report: Report,
  note: (text: string) => void,
): Promise<void> {
  const { count } = options;
  const params = { groups: count };
  return withHosts<TypedHostCalls>("runTypedGroupHost", async (hosts, start) => {
    const disturb = async (name: string, running: number, fault: () => Promise<unknown>): Promise<void> => {
      note(`writes during ${name}`);
      const startedMs = performance.now();
      const { sent, failed, p99Ms } = await whileWriting(hosts, SAMPLING_RATE, count, async () => {
        await fault();
        await untilEven(hosts.slice(0, running), count);
      });
      report(`${name}-failed-writes`, failed, "writes", params);
      report(`${name}-sent-writes`, sent, "writes", params);
      report(`${name}-write-p99`, p99Ms, "ms", params);
      report(`${name}-until-even`, (performance.now() - startedMs) / 1_000, "s", params);
    };
    note(`creating ${count} typed groups`);
    await Promise.all(hosts.map((host) => host.call("createGroups", { count })));
    await untilEven(hosts, count);
    report(
      "terms-per-created-group",
      Math.max(...(await counts(hosts)).map(({ terms }) => terms)) / count,
      "",
      params,
    );
    await disturb("close", 2, async () => {
      await hosts[2]?.call("close", {});
      await hosts[2]?.kill();
    });
    await disturb("start", 3, () => start(3));
    await Promise.all(hosts.map((host) => host.kill()));
    await Promise.all(hosts.map(({ id }) => start(id)));
    await disturb("restart-all", 3, async () => {});
    note("writes at fixed rates");
    await spreadWrites(hosts, options, report);
  });
}

async function spreadWrites(
  hosts: readonly Host[],
  { count, rates, seconds }: CallersOptions,
  report: Report,
): Promise<void> {
  const cpuMs = async (): Promise<number> =>
    (await counts(hosts)).reduce((sum, { cpuSeconds }) => sum + 1_000 * cpuSeconds, 0);
  // The first write to a group also records its format and creates its folder.
  const untouchedMs = await cpuMs();
  await hosts[0]?.call("writeToEach", { count });
  report("first-write-cpu", ((await cpuMs()) - untouchedMs) / count, "ms", { groups: count });
  const medianOf = async (rate: number, groups: number): Promise<number> => {
    const beforeMs = await cpuMs();
    const { sent, failed, p50Ms } = await whileWriting(hosts, rate, groups, () => sleep(seconds * 1_000));
    report("paced-write-p50", p50Ms, "ms", { rate, groups });
    report("paced-failed-writes", failed, "writes", { rate, groups });
    report("paced-write-cpu", ((await cpuMs()) - beforeMs) / sent, "ms", { rate, groups });
    return p50Ms;
  };
  for (const rate of rates) {
    const oneMs = await medianOf(rate, 1);
    report("paced-p50-of-many-to-one", (await medianOf(rate, count)) / oneMs, "x", { rate, groups: count });
  }
}

async function whileWriting(
  [writer]: readonly Host[],
  rate: number,
  groups: number,
  work: () => Promise<void>,
): Promise<WriteOutcomes> {
  if (writer === undefined) throw new RangeError("there is no process");
  const [outcomes] = await Promise.all([
    writer.call("write", { rate, groups }),
    work().finally(() => writer.call("stopWriting", {})),
  ]);
  return outcomes;
}

function untilEven(hosts: readonly Host[], count: number): Promise<void> {
  return until("the leaders to be even", async () => {
    await sleep(POLL_MS);
    const all = await counts(hosts);
    const least = Math.floor((EVEN_SHARE * count) / hosts.length) - 1;
    const areAllLed = all.reduce((sum, { led }) => sum + led, 0) === count;
    return areAllLed && all.every(({ led, withoutLeader }) => led >= least && withoutLeader === 0);
  });
}

function counts(hosts: readonly Host[]): Promise<TypedHostCalls["counts"]["response"][]> {
  return Promise.all(hosts.map((host) => host.call("counts", {})));
}
