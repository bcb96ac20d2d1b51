// Runs programs that embed a node as processes, among them examples/seats.mjs unmodified.

import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { connectDatabase } from "../../src/client.js";
import { RaftClientService } from "../../src/gen/raftnode/client_pb.js";
import { freePorts } from "../support/ports.js";
import { startProcess } from "../support/processes.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";

interface Reply {
  readonly status: number;
  readonly retryAfter: string | null;
  readonly body: Readonly<Record<string, unknown>>;
}

async function service() {
  const folder = temporaryFolder();
  const ports = await freePorts(6);
  const addresses = ports.slice(0, 3).map((port) => `127.0.0.1:${port}`);
  const running = new Map<number, TestProcess>();
  const start = async (id: number) => {
    const env = {
      ADDRESSES: addresses.join(),
      ADVERTISE: addresses[id - 1],
      PORT: `${ports[id + 2]}`,
      DATA: join(folder, `${id}`),
    };
    const node = startProcess(["examples/seats.mjs"], { cwd: PROJECT_ROOT, env });
    running.set(id, node);
    await node.says(/Server listening/);
  };
  const stop = async (id: number, signal: NodeJS.Signals = "SIGTERM") => {
    running.get(id)?.signal(signal);
    return (await running.get(id)?.finished)?.status;
  };
  const request = async (id: number, path: string, name?: string): Promise<Reply> => {
    const change = {
      method: "PUT",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ name }),
    };
    const response = await fetch(
      `http://127.0.0.1:${ports[id + 2]}${path}`,
      name === undefined ? {} : change,
    );
    const body: Reply["body"] = JSON.parse(await response.text());
    return { status: response.status, body, retryAfter: response.headers.get("retry-after") };
  };
  await Promise.all([1, 2, 3].map(start));
  return { addresses, start, stop, request };
}

test("a node in a worker of node:cluster, as under pm2, serves its port", async () => {
  const [port] = await freePorts(1);
  const primary = `const cluster = require("node:cluster");
    cluster.setupPrimary({ exec: "test/e2e/embedder.mjs", execArgv: [], args: process.argv.slice(1) });
    cluster.fork().on("exit", (status) => process.exit(status));`;
  const args = ["-e", primary, `${port}`, temporaryFolder()];
  const node = startProcess(args, { cwd: PROJECT_ROOT, detached: true });
  await node.says(/listening/);
  const transport = createConnectTransport({ baseUrl: `http://127.0.0.1:${port}`, httpVersion: "2" });
  const client = createClient(RaftClientService, transport);
  const { result } = await client.write({ command: Buffer.from("word") }, { timeoutMs: 60_000 });
  expect(Buffer.from(result).toString()).toBe("4");
});

test("the seats example keeps its data through the loss of the leader and of quorum", async () => {
  const { start, stop, request } = await service();
  // Polls until the first election is over, which can be slow on a busy machine.
  await expect.poll(async () => (await request(1, "/seats/1", "Ada")).status).toBe(200);
  expect(await request(2, "/seats/1", "Ada")).toMatchObject({
    status: 200,
    body: { seat: "1", name: "Ada" },
  });
  expect(await request(3, "/seats/1", "Grace")).toMatchObject({
    status: 409,
    body: { error: "seat 1 is taken by Ada" },
  });
  expect(await request(2, "/seats")).toMatchObject({ status: 200, body: { "1": "Ada" } });
  expect((await request(2, "/seats/2", "")).status).toBe(400);

  const statuses = await Promise.all([1, 2, 3].map(async (id) => (await request(id, "/status")).body));
  const leader = statuses.findIndex((status) => status["id"] === statuses[0]?.["leaderId"]) + 1;
  const [one = 0, two = 0] = [1, 2, 3].filter((id) => id !== leader);
  expect(await stop(leader)).toBe(0);
  await expect.poll(async () => (await request(one, "/seats/2", "Grace")).status).toBe(200);
  expect((await request(two, "/seats")).body).toEqual({ "1": "Ada", "2": "Grace" });

  expect(await stop(two)).toBe(0);
  const refused = await request(one, "/seats/3", "Alan");
  expect(refused).toMatchObject({ status: 503, retryAfter: "1" });
  expect(["notApplied", "unknown"]).toContain(refused.body["outcome"]);

  await Promise.all([start(leader), start(two)]);
  await expect.poll(async () => (await request(leader, "/seats/3", "Alan")).status).toBe(200);
  expect((await request(leader, "/seats")).body).toEqual({ "1": "Ada", "2": "Grace", "3": "Alan" });
});

// PID 1 ignores a signal unless it has a handler. Any other process shows a missing handler by dying of the signal.
test("the seats example handles SIGTERM while its node starts", async () => {
  const folder = temporaryFolder();
  const [address] = (await freePorts(1)).map((port) => `127.0.0.1:${port}`);
  const signalAtFirstPort = `
    import { Server } from "node:net";
    Server.prototype.listen = () => {
      setInterval(() => {}, 1000);
      process.kill(process.pid, "SIGTERM");
    };`;
  const args = [
    "--import",
    `data:text/javascript,${encodeURIComponent(signalAtFirstPort)}`,
    "examples/seats.mjs",
  ];
  const env = { ADDRESSES: address, ADVERTISE: address, DATA: folder };
  const node = startProcess(args, { cwd: PROJECT_ROOT, env });
  expect(await node.finished).toMatchObject({ status: 0 });
});

test("while leaders are killed, 10,000 remote commands each apply once, and a remote feed misses none", async () => {
  const [COMMANDS, CALLERS, KILLS] = [10_000, 50, 3];
  const { addresses, start, stop, request } = await service();
  const db = connectDatabase({ endpoints: addresses, clusterId: "seats", deadlineMs: 120_000 });
  onTestFinished(() => db.close());
  const book = (seat: string) => db.commands["book"]?.({ seat, name: "Ada" });
  const followed: string[] = [];
  const feed = db.changes();
  const following = (async () => {
    for await (const change of feed) {
      followed.push(Object(change).rows[0].key);
      if (followed.at(-1) === "last") return;
    }
  })();
  const findLeader = async (): Promise<number> => {
    for (;;) {
      const statuses = await Promise.all([1, 2, 3].map(async (id) => (await request(id, "/status")).body));
      const at = statuses.findIndex(({ id, leaderId }) => id === leaderId);
      if (at >= 0) return at + 1;
    }
  };
  // A node that has only just joined is a learner, and two voters do not survive a kill.
  await expect
    .poll(async () => Object((await request(1, "/status")).body["membership"]).voters)
    .toHaveLength(3);
  let sent = 0;
  for (let round = 1; round <= KILLS + 1; round += 1) {
    const [leader, end] = [await findLeader(), (round * COMMANDS) / (KILLS + 1)];
    let restarted: Promise<void> | undefined;
    const caller = async (): Promise<void> => {
      while (sent < end) {
        if (round <= KILLS && sent === end - 500)
          restarted = stop(leader, "SIGKILL").then(() => start(leader));
        await book(`${sent++}`);
      }
    };
    await Promise.all(Array.from({ length: CALLERS }, caller));
    await restarted;
  }
  await book("last");
  await following;
  const seats = Array.from({ length: COMMANDS }, (_, seat) => `${seat}`);
  expect(followed.toSorted()).toEqual([...seats, "last"].toSorted());

  const env = { ADDRESSES: addresses.join() };
  const script = new TestProcess(process.execPath, ["examples/seats-client.mjs", "a", "Grace"], {
    cwd: PROJECT_ROOT,
    env,
  });
  onTestFinished(() => script.kill());
  await script.says(/booked { seat: 'a', name: 'Grace' }\nholders/);
  await book("b");
  await script.says(/seat b: Ada/);
  expect(script.stdout.match(/'Ada'/g)?.length).toBeGreaterThan(COMMANDS);
  expect(Object.keys((await request(1, "/seats")).body)).toHaveLength(100);
  expect((await request(1, "/seats?start=b")).body).toEqual({ b: "Ada", last: "Ada" });
});
