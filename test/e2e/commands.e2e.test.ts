// Runs the data and operations commands against one real cluster, and checks text output, JSON output, exit statuses and usage
// errors.

import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { freePorts } from "../support/ports.js";
import { TestProcess } from "../support/test-process.js";
import {
  type Finished,
  jsonLines,
  MAIN,
  paste,
  retryUntilOk,
  run,
  runAlone,
  runOk,
  type SharedCluster,
  start,
  startCluster,
  startListening,
} from "./support.js";

let folder = "";
let cluster: TestProcess;
let env: NodeJS.ProcessEnv = {};
let endpoints: readonly string[] = [];
let httpBase = "";
let stop: SharedCluster["stop"];

beforeAll(async () => {
  ({ folder, cluster, env, endpoints, httpBase, stop } = await startCluster());
});

afterAll(() => stop());

const ok = (...args: readonly string[]) => runOk(args, env);
const untilItWorks = (...args: readonly string[]) => retryUntilOk(args, env);

async function okJson(...args: readonly string[]): Promise<unknown> {
  return JSON.parse(await ok(...args, "--json"));
}

function fails(...args: readonly string[]): Promise<Finished> {
  return run(args, env);
}

describe("data commands", () => {
  test("put, get, exists and delete work on a key", async () => {
    expect(await ok("put", "city", "Zürich")).toMatch(/^city: written at revision \d+\n$/);
    expect(await ok("get", "city")).toBe("Zürich");
    expect(await ok("exists", "city")).toBe("true\n");
    expect(await ok("delete", "city")).toMatch(/^city: deleted at revision \d+\n$/);
    expect(await fails("get", "city")).toEqual({ status: 3, stdout: "", stderr: "city: no such key\n" });
    expect(await fails("exists", "city")).toMatchObject({ status: 3, stdout: "false\n" });
    expect(await fails("delete", "city")).toMatchObject({ status: 3, stderr: "city: no such key\n" });
  });

  test("--json prints revisions as strings", async () => {
    const revision = expect.stringMatching(/^\d+$/);
    expect(await okJson("put", "k", "v")).toEqual({ key: "k", revision });
    const entry = { value: "dg==", text: "v", createRevision: revision, modRevision: revision, version: "1" };
    expect(await okJson("get", "k")).toEqual({ key: "k", found: true, ...entry });
    expect(await okJson("exists", "k")).toEqual({ key: "k", exists: true });
    expect(await okJson("delete", "k")).toEqual({ key: "k", deleted: true, revision });
    const missing = await fails("get", "k", "--json");
    expect([missing.status, JSON.parse(missing.stdout)]).toEqual([3, { key: "k", found: false }]);
  });

  test("binary values round-trip unchanged", async () => {
    const bytes = Buffer.from([0, 255, 10, 13, 128]);
    writeFileSync(join(folder, "bytes"), bytes);
    await ok("put", "bytes", "--file", join(folder, "bytes"));
    const { text, value } = JSON.parse(await ok("get", "bytes", "--json"));
    expect([value, text]).toEqual([bytes.toString("base64"), undefined]);
  });

  test("put reads a value from standard input", async () => {
    const written = await paste(
      `printf 'from a pipe' | node '${MAIN}' put piped - -e ${endpoints.join(",")}`,
    );
    expect(written.status, written.stderr).toBe(0);
    expect(await ok("get", "piped")).toBe("from a pipe");
  });

  test("fails with the error code when standard output cannot be written", async () => {
    writeFileSync(join(folder, "long"), "x".repeat(5_000));
    await ok("put", "long", "--file", join(folder, "long"));
    const get = `'${process.execPath}' '${MAIN}' get long -e ${endpoints.join(",")}`;
    const into = (file: string) => paste(`ulimit -f 1; ${get} > '${file}'`);
    const message = (code: string) => ({
      status: 1,
      stderr: expect.stringMatching(`^error: standard output cannot be written: ${code}.*\n$`),
    });
    // The first part of the value fits under the file size limit.
    expect(await into(join(folder, "cut-off"))).toMatchObject(message("EFBIG"));
    if (existsSync("/dev/full")) expect(await into("/dev/full")).toMatchObject(message("ENOSPC"));
  });

  test("a closed output pipe ends status --watch, and doctor keeps its exit status", async () => {
    const command = (args: string) => `'${process.execPath}' '${MAIN}' ${args}`;
    const [dead = 0] = await freePorts(1);
    const unread = (args: string) => paste(`{ ${command(args)}; echo $? >&2; } | true`);
    expect(await unread(`doctor -e 127.0.0.1:${dead}`)).toMatchObject({ stderr: "1\n" });
    expect(await unread(`status --watch -e ${endpoints.join(",")}`)).toMatchObject({ stderr: "0\n" });
  });

  test("a serializable read is served by every node", async () => {
    await ok("put", "stale", "fresh");
    for (const endpoint of endpoints) {
      expect((await run(["get", "stale", "--serializable", "-e", endpoint])).status).not.toBe(4);
    }
  });

  test("range lists and watch reports the keys that txn writes", async () => {
    const watching = start(["watch", "txn/"], env);
    const counting = start(["watch", "txn/", "--count", "3"], env);
    for (const command of [watching, counting]) await command.says(/watching since/);
    const steps = ["--then", "put txn/a 1", "--then", "put txn/b 2"];
    expect(await ok("txn", "--if", "txn/a missing", ...steps)).toMatch(/revision \d+/);
    expect(await ok("range", "txn/")).toBe("txn/a\t1\ntxn/b\t2\n");
    await watching.says(/txn\/a[\s\S]*txn\/b/);
    await counting.says(/txn\/a[\s\S]*txn\/b/);
    for (const command of [watching, counting]) command.signal("SIGINT");
    expect((await watching.finished).status).toBe(0);
    expect((await counting.finished).status).toBe(128 + 2);
  });

  test("lock distinguishes a held lock from an unreachable cluster", async () => {
    await ok("put", "held/config", "an ordinary key");
    await ok("lock", "held", "--wait-ms", "0", "--", "true");
    const holder = start(["lock", "held", "--", "sleep", "60"], env);
    await holder.says(/locked at revision/);
    expect((await fails("lock", "held", "--wait-ms", "0", "--", "true")).status).toBe(6);
    const late = ["lock", "held", "--wait-ms", "300"];
    expect(await fails(...late, "--", "true")).toMatchObject({
      status: 6,
      stderr: expect.stringContaining("another client holds it"),
    });
    const [dead = 0] = await freePorts(1);
    expect((await fails(...late, "-e", `127.0.0.1:${dead}`, "--", "true")).status).toBe(4);
  });

  test("a waiting lock command exits on a signal, and requeues when its lease is revoked", async () => {
    const waiting = ["lock", "queue", "--", "true"];
    const holder = start(["lock", "queue", "--", "sleep", "60"], env);
    await holder.says(/locked at revision/);
    const held = await keysOf("queue/", 1);
    const impatient = start(waiting, env);
    await keysOf("queue/", 2);
    impatient.signal("SIGTERM");
    expect((await impatient.finished).status).toBe(128 + 15);
    const patient = start(waiting, env);
    const [, leaseId] = /^queue\/(\w+)-/.exec((await keysOf("queue/", 2)).replace(held, "")) ?? [];
    await ok("lease", "revoke", String(BigInt(`0x${leaseId}`)));
    holder.signal("SIGTERM");
    expect((await holder.finished).status).toBe(128 + 15);
    expect((await patient.finished).status).toBe(0);
  });

  test("empty environment variables count as unset", async () => {
    const nothing = { PLACEMENT_TLS_CA: "", PLACEMENT_TOKEN_FILE: "", PLACEMENT_CONFIG: "" };
    expect((await runAlone(["status"], { ...env, ...nothing })).status).toBe(0);
    const node = ["start", "--check-config", "--id", "1", "--cluster-id", "c", "--join"];
    const place = ["--data", "d", "--listen", "127.0.0.1:1"];
    expect((await runAlone([...node, ...place], nothing)).status).toBe(0);
  });

  test("delete removes a prefix or a range and reports the number of keys", async () => {
    for (const key of ["gone/1", "gone/2", "gone0", "gone1"]) await ok("put", key, "x");
    expect(await ok("delete", "--prefix", "gone/")).toMatch(/^2 keys deleted at revision \d+\n$/);
    expect(await fails("delete", "--prefix", "gone/")).toMatchObject({ status: 3, stderr: "no such keys\n" });
    const read = JSON.parse(await ok("get", "gone0", "--json"));
    await ok("put", "gone0", "newer");
    const interval = ["delete", "--from", "gone", "--to", "gonf"];
    const changed = await fails(...interval, "--if-unchanged-since", read.modRevision);
    expect([changed.status, changed.stderr]).toEqual([6, expect.stringContaining("written after revision")]);
    expect(await okJson(...interval, "--in-parts")).toEqual({
      start: "gone",
      end: "gonf",
      deleted: 2,
      revision: expect.stringMatching(/^\d+$/),
    });
    expect(await fails("delete")).toMatchObject({ status: 2, stderr: expect.stringContaining("--prefix") });
    expect(await fails("delete", "--prefix")).toMatchObject({ status: 2 });
  });

  test("curl reads JSON over HTTP/1.1", async () => {
    await ok("put", "curl", "seen");
    const request = ["-s", "-H", "content-type: application/json", "-d", '{"key":"curl"}'];
    const { stdout } = await new TestProcess("curl", [...request, `${httpBase}/raftnode.v1.KvService/Get`])
      .finished;
    expect(JSON.parse(stdout)).toMatchObject({ found: true, value: Buffer.from("seen").toString("base64") });
  });
});

describe("operations commands", () => {
  test("status lists every node, including unreachable ones", async () => {
    const [dead = 0] = await freePorts(1);
    const queried = [...endpoints, `127.0.0.1:${dead}`].join(",");
    const table = await ok("status", "-e", queried);
    expect(table.split("\n")[0]).toMatch(
      /^endpoint +id +role +term +leader +first +last +commit +applied +snapshot +version$/,
    );
    expect(table.match(/ leader /g)).toHaveLength(2);
    expect(table).toMatch(new RegExp(`^127.0.0.1:${dead} +no response$`, "m"));
    const nodes = jsonLines(await ok("status", "--json", "-e", queried));
    expect(nodes).toHaveLength(4);
    expect(nodes[0]).toMatchObject({
      endpoint: endpoints[0],
      id: "1",
      term: expect.any(String),
      members: [{ id: "1" }, {}, {}],
    });
    expect(nodes[3]).toEqual({
      endpoint: `127.0.0.1:${dead}`,
      problem: expect.stringContaining("ECONNREFUSED"),
    });
  });

  test("doctor reports a node that rejects writes for lack of disk space", async () => {
    const [listen = 0] = await freePorts(1);
    const address = `127.0.0.1:${listen}`;
    const place = ["--data", join(folder, "full"), "--listen", address, "--members", `1=${address}`];
    // Requires more free space than the test machine's disk has.
    const full = ["--min-free-bytes", String(1024 ** 4)];
    const node = start(["start", "--id", "1", "--cluster-id", "full", ...place, ...full]);
    await node.says(/the leader changed/);
    const { status, stdout } = await run(["doctor", "-e", address]);
    expect([status, stdout]).toEqual([
      1,
      expect.stringMatching(/^problem +space +node 1: .*refuses every write/m),
    ]);
  });

  test("leader transfer moves leadership to the given node, or to any other", async () => {
    expect(await ok("leader", "transfer", "2")).toBe("node 2 leads\n");
    const { leaderId } = JSON.parse(await ok("leader", "transfer", "--json"));
    expect(["1", "3"]).toContain(leaderId);
  });

  test("a node joins as a learner, is promoted and is removed", async () => {
    const [listen = 0] = await freePorts(1);
    const address = `127.0.0.1:${listen}`;
    const clusterId = (await cluster.says(/cluster ([0-9a-f-]{36})/))[1] ?? "";
    const place = ["--data", join(folder, "node-4"), "--listen", address];
    const fourth = await startListening([
      "start",
      "--id",
      "4",
      "--cluster-id",
      clusterId,
      "--join",
      ...place,
    ]);

    expect(await ok("member", "add", "4", address)).toMatch(new RegExp(`^ *4 +${address} +learner$`, "m"));
    await untilItWorks("member", "promote", "4");
    expect(await ok("member", "list")).toMatch(new RegExp(`^ *4 +${address} +voter$`, "m"));
    await ok("put", "with-four", "members");
    expect(await ok("get", "with-four", "-e", address)).toBe("members");

    const after: unknown = JSON.parse(await untilItWorks("member", "remove", "4", "--json"));
    expect(after).toMatchObject({ members: [{ id: "1" }, { id: "2" }, { id: "3" }], joint: false });
    fourth.signal("SIGTERM");
    expect((await fourth.finished).status).toBe(0);
  });
});

describe("error messages", () => {
  test("put rejects an empty key and an oversized value", async () => {
    expect(await fails("put", "", "x")).toMatchObject({
      status: 2,
      stderr: expect.stringContaining("key is empty"),
    });
    writeFileSync(join(folder, "large"), Buffer.alloc(1.5 * 1024 * 1024 + 1));
    const large = await fails("put", "large", "--file", join(folder, "large"), "--json");
    expect(large).toMatchObject({ status: 1, stdout: "" });
    expect(JSON.parse(large.stderr)).toMatchObject({ error: { reason: "tooLarge" } });
  });

  test("member promote rejects an unknown member", async () => {
    const { status, stderr } = await fails("member", "promote", "9");
    expect([status, stderr]).toEqual([1, expect.stringContaining("9")]);
  });

  test.each<[string[], RegExp]>([
    [["get", "k", "--endpoints", "nowhere"], /--endpoints.*"nowhere" has no port/],
    [["get", "k", "--deadline-ms", "soon"], /--deadline-ms.*an integer/],
    [["member", "add", "zero", "a:1"], /'zero'.*node id/],
    [["member", "add", "4", "a:99999"], /"a:99999" has no port between/],
    [["start", "--id", "1"], /cluster-id is missing .*--cluster-id.*PLACEMENT_CLUSTER_ID/],
    [["start", "--id", "1", "--cluster-id", "c", "--data", "d"], /give --members .* or --join/],
    [
      ["start", "--id", "1", "--cluster-id", "c", "--data", "d", "--join", "--members", "1=a:1"],
      /cannot be used with/,
    ],
    [
      ["start", "--id", "1", "--cluster-id", "c d", "--data", "d", "--join"],
      /--cluster-id.*'c d' is invalid.*1 to 64 letters/,
    ],
    [
      ["start", "--id", "4", "--cluster-id", "c", "--data", "d", "--members", "1=a:1"],
      /members lists 1 but not this node, 4/,
    ],
    [
      ["start", "--id", "1", "--cluster-id", "c", "--data", "d", "--join", "--log-level", "loud"],
      /Allowed choices/,
    ],
    [["cluster", "--port", "99999"], /--port.*from 1 to 65533/],
  ])("%j exits with status 2 and explains the usage error", async (args, message) => {
    const { status, stdout, stderr } = await fails(...args);
    expect({ status, stdout }).toEqual({ status: 2, stdout: "" });
    expect(stderr).toMatch(message);
  });

  test("names PLACEMENT_ENDPOINTS when its value is invalid", async () => {
    const { status, stderr } = await run(["get", "k"], { PLACEMENT_ENDPOINTS: "nowhere" });
    expect([status, stderr]).toEqual([2, expect.stringContaining("PLACEMENT_ENDPOINTS")]);
  });
});

test("--help and --version exit with status 0", async () => {
  const help = await fails("--help");
  expect(help.status).toBe(0);
  for (const name of [
    "cluster",
    "start",
    "demo",
    "put",
    "get",
    "delete",
    "exists",
    "status",
    "member",
    "leader",
  ]) {
    expect(help.stdout).toMatch(new RegExp(`^  ${name} `, "m"));
  }
  expect((await fails("member", "--help")).status).toBe(0);
  expect((await fails("--version")).stdout).toMatch(/^\d+\.\d+\.\d+\n$/);
});

/** Waits until `count` keys have the prefix, and returns them one per line. */
async function keysOf(prefix: string, count: number): Promise<string> {
  let keys = "";
  await expect
    .poll(async () => {
      keys = await ok("range", prefix, "--keys-only");
      return keys.split("\n").length - 1;
    })
    .toBe(count);
  return keys;
}
