// Remote views on real nodes: their listeners, tokens, groups and data folders.

import { cpSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { toJson } from "@bufbuild/protobuf";
import { Code, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { restoreBackup, saveBackup } from "../../../src/admin/backup/backups.js";
import { DatabaseService, DatabaseViewResponseSchema } from "../../../src/gen/raftnode/database_pb.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { transportTo } from "../../support/calls.js";
import { startHost } from "../../support/nodes.js";
import { SERVERS } from "../../support/own-servers.js";
import { startProcess } from "../../support/processes.js";
import { PROJECT_ROOT } from "../../support/source-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { NODE, oneAddress } from "./job-nodes.js";
import { idsIn, MINE, stepsOf } from "./jobs.js";
import { PATIENT } from "./shop.js";

const REQUEST = {
  name: "ofWorker",
  argument: { case: "input", value: { kind: { case: "numberValue", value: 7 } } },
} as const;

test("a view follows its cluster back to an earlier state, and into a rebuilt one", async () => {
  const { start, connect } = await oneAddress();
  const [dataDir, copy] = [temporaryFolder(), temporaryFolder()];
  const first = await start({ dataDir });
  await first.commands.write([["old", MINE]]);
  await first.close();
  cpSync(dataDir, copy, { recursive: true });
  const second = await start({ dataDir });
  for (let data = 0; data < 10; data += 1)
    await second.commands.write([["old"], ["lost", { ...MINE, data }]]);
  const view = await connect().views.ofWorker(7);
  const [next, { index }] = [await stepsOf(view), view];
  await second.close();
  const restored = await start({ dataDir: copy });
  expect([await next(), view.index < index]).toEqual([["+old", "-lost"], true]);
  await restored.close();
  await (await start()).commands.write([["new", MINE]]);
  await view.sync();
  expect(await next()).toEqual(["+new", "-old"]);
});

test("a view follows a restore to a new id, unless its client names the old one", async () => {
  const { start, connect, address } = await oneAddress();
  const first = await start();
  const follow = async (clusterId?: string) =>
    stepsOf(
      await connect({ clusterId, deadlineMs: clusterId ? 1_000 : PATIENT.deadlineMs }).views.ofWorker(
        7,
        PATIENT,
      ),
    );
  const [free, pinned] = [await follow(), await follow("jobs")];
  const [file, dataDir] = [join(temporaryFolder(), "backup"), temporaryFolder()];
  await saveBackup(first, file, PATIENT);
  await first.close();
  const restored = { dataDir, clusterId: "other" };
  await restoreBackup(file, { ...restored, id: 1, members: [{ id: 1, address }] });
  await (await start(restored)).commands.write([["a", MINE]]);
  expect(await free()).toEqual(["+a"]);
  await expect(pinned()).rejects.toThrow("create a new client");
});

test("other languages get rows as JSON, also those that an operator writes", async () => {
  const { start, address } = await oneAddress();
  await (await start()).commands.write([["a", MINE]]);
  const transport = createConnectTransport({
    baseUrl: `http://${address}`,
    httpVersion: "2",
    useBinaryFormat: false,
  });
  const client = createClient(DatabaseService, transport);
  const stream = client.view(REQUEST)[Symbol.asyncIterator]();
  const nextWithRows = async (): Promise<unknown> => {
    const { value } = await stream.next();
    return value.rows.length === 0 ? nextWithRows() : toJson(DatabaseViewResponseSchema, value);
  };
  const rows = [{ table: "jobs", key: "a", value: MINE }];
  expect(await nextWithRows()).toMatchObject({ reset: true, tables: ["jobs"], rows, isComplete: true });
  await runInProcess(
    "table",
    "put",
    "jobs",
    "a",
    '{"worker":8}',
    "--endpoints",
    address,
    "--deadline-ms",
    "60000",
  );
  expect(await nextWithRows()).toEqual({
    rows: [{ table: "jobs", key: "a", deleted: true }],
    index: expect.any(String),
    isComplete: true,
  });
  expect((await client.describe({})).views).toEqual(["ofWorker"]);
  // The indexes of this cluster mean nothing to a stream of another one.
  expect((await client.syncView({ streamId: new Uint8Array(20) })).index).toBeUndefined();
});

test("a view outlives a replaced token, but not a revoked one", async () => {
  const { start, connect } = await oneAddress();
  const tokensFile = join(temporaryFolder(), "tokens.toml");
  const issue = (): string => {
    const created = createToken("worker", ["client"]);
    writeFileSync(tokensFile, tokenLines(created).join("\n"));
    return created.token;
  };
  let token = issue();
  const replica = await start({ access: { tokensFile } });
  const next = await stepsOf(await connect({ token: () => token }).views.ofWorker(7));
  token = issue();
  await replica.reloadAccess();
  await replica.commands.write([["a", MINE]]);
  expect(await next()).toEqual(["+a"]);
  issue();
  await replica.reloadAccess();
  await replica.commands.write([["b", MINE]]);
  await expect(next()).rejects.toMatchObject({ code: Code.Unauthenticated });
});

test("a stalled reader delays no other, and the metrics show it until it leaves", async () => {
  const { start, connect, address } = await oneAddress();
  const { commands, httpAddress } = await start({ http: "127.0.0.1:0" });
  const metric = async (name: string): Promise<number> => {
    const text = await (await fetch(`http://127.0.0.1:${httpAddress?.port}/metrics`)).text();
    return Number(new RegExp(`^\\w*database_${name}\\S* (.*)`, "m").exec(text)?.[1]);
  };
  const view = await connect().views.ofWorker(7);
  const stalled = new AbortController();
  const client = createClient(DatabaseService, transportTo({ address }));
  await client.view(REQUEST, { signal: stalled.signal })[Symbol.asyncIterator]().next();
  for (let n = 0; (await metric("view_backlog_bytes")) === 0; n += 1) {
    await commands.write([["a", { ...MINE, data: String(n).padEnd(500_000) }]]);
    await view.sync();
    expect(Number(view.tables.jobs.get("a")?.data)).toBe(n);
  }
  expect([await metric("views"), await metric('view_loads_total\\S*"opening"')]).toEqual([2, 2]);
  stalled.abort();
  view.close();
  await expect.poll(async () => [await metric("views"), await metric("view_backlog_bytes")]).toEqual([0, 0]);
});

test.each(["own", "mounted"])(
  "each group of a host has its own views, on a listener that is %s",
  async (kind) => {
    const { members, address, connect } = await oneAddress();
    const host = await startHost(members[0], {
      ...NODE,
      ...(kind === "mounted" && { listen: false, advertise: address }),
      group: () => ({ tickIntervalMs: 10 }),
    });
    if (kind === "mounted") {
      const server = await SERVERS.connectNodeAdapter(host.adapterOptions(), host.address.port);
      onTestFinished(() => server.close());
    }
    const follow = async (id: number) => {
      const group = await host.createGroup({ id, members });
      const view = await connect({ group: id, deadlineMs: 1_000 }).views.ofWorker(7, PATIENT);
      await group.commands.write([[`job ${id}`, MINE]], PATIENT);
      await view.sync(PATIENT);
      return view;
    };
    const [one, two] = await Promise.all([follow(1), follow(2)]);
    expect([idsIn(one), idsIn(two)]).toEqual([["job 1"], ["job 2"]]);
    const next = await stepsOf(two);
    await host.deleteGroup(2);
    await expect(next()).rejects.toMatchObject({ code: Code.NotFound });
    await one.sync(PATIENT);
  },
);

test("a view keeps its process alive, also while its node is down, until it is closed", async () => {
  const { start, address } = await oneAddress();
  const first = await start();
  const program = `
    import { connectDatabase } from "${pathToFileURL(join(PROJECT_ROOT, "dist/client.js"))}";
    const db = connectDatabase({ endpoints: ["${address}"], clusterId: "jobs", deadlineMs: 600_000 });
    const view = await db.views.ofWorker(7);
    await view.sync();
    for await (const { rows } of view) {
      console.log("rows: " + rows.length);
      if (rows.length > 0) view.close();
    }`;
  const worker = startProcess(["--input-type=module", "--eval", program]);
  await worker.says(/rows/);
  await first.close();
  await (await start()).commands.write([["a", MINE]]);
  expect(await worker.finished).toEqual({ status: 0, stdout: "rows: 0\nrows: 1\n", stderr: "" });
});
