// A node's Prometheus metrics across a restart and a change of members, and those of an application's services.

import { Code, ConnectError, createClient, type Interceptor } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { forwardToLeader } from "../../../src/index.js";
import type { RunningProcess } from "../../../src/server/embedded-node.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import type { PlacementCenter } from "../../../src/store/server.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { startStore } from "../../store/cluster.js";
import { errorOf, transportTo } from "../../support/calls.js";
import { addressesFor, leaderOf, onceAllRespond, startWords } from "../../support/nodes.js";
import { SERVERS } from "../../support/own-servers.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { Topics } from "../services/own-service.js";

async function start(dataDir: string): Promise<PlacementCenter> {
  const members = new Map([[1n, "127.0.0.1:1"]]);
  const { center } = await startStore({ clusterId: "metrics", dataDir, http: "127.0.0.1:0", members });
  await center.node.readIndex({ deadlineMs: 20_000 });
  return center;
}

/** Returns the type and value of each metric that has no labels. */
async function scrape({ httpAddress }: PlacementCenter): Promise<Map<string, string>> {
  const text = await (await fetch(`http://127.0.0.1:${httpAddress?.port}/metrics`)).text();
  const types = new Map(
    [...text.matchAll(/^# TYPE (\w+) (\w+)$/gm)].map(([, name = "", type]) => [name, type]),
  );
  return new Map(
    [...text.matchAll(/^(\w+) (\S+)$/gm)].map(([, name = "", value]) => [
      name,
      `${types.get(name)} ${value}`,
    ]),
  );
}

test("log positions are gauges, and the applied counter resets on a restart", async () => {
  const dataDir = temporaryFolder();
  const first = await start(dataDir);
  const client = new PlacementClient({ endpoints: [`127.0.0.1:${first.address.port}`], deadlineMs: 20_000 });
  for (let round = 0; round < 50; round += 1) await client.set(`key-${round}`, "value");
  await client.close();
  const before = await scrape(first);
  const { applied } = first.node.status();
  expect(before.get("raftnode_server_proposals_committed_total")).toBe(`gauge ${applied}`);
  expect(before.get("raftnode_server_proposals_applied_total")).toBe(`gauge ${applied}`);
  expect(before.get("raftnode_server_entries_applied_total")).toMatch(/^counter (5\d|6\d)$/);
  await first.stop();

  const second = await start(dataDir);
  const after = await scrape(second);
  expect(after.get("raftnode_server_proposals_applied_total")).toBe(`gauge ${second.node.status().applied}`);
  expect(after.get("raftnode_server_entries_applied_total")).toMatch(/^counter \d$/);
});

test("the process start time does not change with the wall clock", async () => {
  const dataDir = temporaryFolder();
  const center = await start(dataDir);
  const started = (await scrape(center)).get("process_start_time_seconds");
  const now = Date.now();
  const clock = vi.spyOn(Date, "now").mockReturnValue(now + 3_600_000);
  onTestFinished(() => clock.mockRestore());
  expect((await scrape(center)).get("process_start_time_seconds")).toBe(started);
  expect(started).toMatch(/^gauge \d{10}/);
});

async function linesOf(
  { httpAddress }: Pick<RunningProcess, "httpAddress">,
  pattern: RegExp,
): Promise<string[]> {
  const text = await (await fetch(`http://127.0.0.1:${httpAddress?.port}/metrics`)).text();
  return text.split("\n").filter((line) => pattern.test(line));
}

const passOn: Interceptor = (next) => next;

const SERVINGS = [
  { isMounted: false, options: {} },
  { isMounted: false, options: { interceptors: [passOn] } },
  { isMounted: true, options: {} },
];

test.each(SERVINGS)(
  "an application's calls are counted once, with their errors: %j",
  async ({ isMounted, options }) => {
    const members = await addressesFor(2);
    const nodes = await Promise.all(
      members.map(async (at) => {
        const node = await startWords(at, {
          members,
          http: "127.0.0.1:0",
          ...(isMounted && { listen: false, advertise: at.address }),
          routes: (replica) => (router) => {
            const methods = forwardToLeader(replica, Topics, {
              create: ({ value }) =>
                value === "" ? {} : Promise.reject(new ConnectError("no", Code.NotFound)),
            });
            async function* watch(): AsyncGenerator<object> {
              yield {};
              throw new Error("broken");
            }
            router.service(Topics, { ...methods, watch }, options);
          },
        });
        const server = isMounted
          ? await SERVERS.connectNodeAdapter(node.adapterOptions(), node.address.port)
          : undefined;
        onTestFinished(() => server?.close());
        return node;
      }),
    );
    const leader = await leaderOf(nodes);
    const follower = nodes.find((node) => node !== leader) ?? leader;
    const client = createClient(Topics, transportTo(follower));
    await client.create({});
    await errorOf(client.create({ value: "absent" }));
    const responses = client.watch({})[Symbol.asyncIterator]();
    await errorOf(responses.next().then(() => responses.next()));
    const aboveZero = /^raftnode_rpc_(calls_total|errors_total|duration_seconds_count).* [1-9]/;
    const [create, watch] = ["Create", "Watch"].map((name) => `service="topics.Topics",method="${name}"`);
    expect(await linesOf(follower, aboveZero)).toEqual([
      `raftnode_rpc_calls_total{${create}} 2`,
      `raftnode_rpc_calls_total{${watch}} 1`,
      `raftnode_rpc_errors_total{${create},code="not_found"} 1`,
      `raftnode_rpc_errors_total{${watch},code="internal"} 1`,
      `raftnode_rpc_duration_seconds_count{${create}} 2`,
      `raftnode_rpc_duration_seconds_count{${watch}} 1`,
    ]);
    expect(await linesOf(leader, aboveZero)).toEqual([]);
  },
);

test.each(SERVINGS)(
  "a call that its client leaves is counted although the handler hangs: %j",
  async ({ isMounted, options }) => {
    const [at] = await addressesFor(1);
    let onCall = (): void => {};
    const create = (): Promise<never> => new Promise(() => onCall());
    async function* watch(): AsyncGenerator<object> {
      yield await create();
    }
    const node = await startWords(at, {
      members: [at],
      http: "127.0.0.1:0",
      ...(isMounted && { listen: false, advertise: at.address }),
      routes: () => (router) => router.service(Topics, { create, watch }, options),
    });
    const server = isMounted
      ? await SERVERS.connectNodeAdapter(node.adapterOptions(), node.address.port)
      : undefined;
    onTestFinished(() => server?.close());
    const client = createClient(Topics, transportTo(node));
    const timeoutMs = 600_000;
    const now = performance.now.bind(performance);
    let skippedMs = 0;
    const clock = vi.spyOn(performance, "now").mockImplementation(() => now() + skippedMs);
    onTestFinished(() => clock.mockRestore());
    for (const [round, waitedMs] of [0, timeoutMs].entries()) {
      for (const name of ["Create", "Watch"]) {
        const leaving = new AbortController();
        onCall = (): void => {
          skippedMs += waitedMs;
          leaving.abort();
        };
        const call = { timeoutMs, signal: leaving.signal };
        await errorOf(
          name === "Create" ? client.create({}, call) : client.watch({}, call)[Symbol.asyncIterator]().next(),
        );
        const ended = new RegExp(`^raftnode_rpc_duration_seconds_count.*"${name}"} ${round + 1}`);
        await expect.poll(() => linesOf(node, ended)).toHaveLength(1);
      }
    }
    expect(await linesOf(node, /^raftnode_rpc_errors_total.* [1-9]/)).toEqual([
      'raftnode_rpc_errors_total{service="topics.Topics",method="Create",code="canceled"} 1',
      'raftnode_rpc_errors_total{service="topics.Topics",method="Create",code="deadline_exceeded"} 1',
      'raftnode_rpc_errors_total{service="topics.Topics",method="Watch",code="deadline_exceeded"} 1',
    ]);
  },
);

test("the series of a removed node end", async () => {
  const members = await addressesFor(2);
  const nodes = await Promise.all(members.map((at) => startWords(at, { members, http: "127.0.0.1:0" })));
  const removed = await leaderOf(nodes);
  const kept = nodes.find((node) => node !== removed) ?? removed;
  await kept.write("forwarded", { deadlineMs: 30_000 });
  const aboutPeers = (): Promise<string[]> => linesOf(kept, /\{(To|From)=/);
  for (const label of [`To="${removed.node.id}"`, `From="${removed.node.id}"`, `:${removed.address.port}"`])
    expect((await aboutPeers()).join()).toContain(label);
  await onceAllRespond(() => removed.node.transferLeadership(kept.node.id));
  await onceAllRespond(() => kept.node.removeNode(removed.node.id));
  await expect.poll(aboutPeers).toEqual([]);
});

test("a prometheus callback that throws costs only its own metrics, and is logged once", async () => {
  const members = await addressesFor(1);
  const logger = new RecordingLogger();
  const prometheus = () => () => expect.unreachable("the table is closed");
  const { httpAddress } = await startWords(members[0], { members, http: "127.0.0.1:0", prometheus, logger });
  for (let scrapes = 0; scrapes < 2; scrapes += 1) {
    const page = await fetch(`http://127.0.0.1:${httpAddress?.port}/metrics`);
    expect(await page.text()).toContain("raftnode_server_has_leader");
  }
  expect(logger.lines.filter(({ message }) => message.includes("prometheus callback"))).toHaveLength(1);
});
