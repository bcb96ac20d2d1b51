// Runs commands against one real cluster for what needs real processes: pipes, files, exit statuses and usage errors.

import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { freePorts } from "../support/ports.js";
import {
  type Finished,
  MAIN,
  paste,
  run,
  runOk,
  type SharedCluster,
  start,
  startCluster,
} from "./support.js";

let folder = "";
let env: NodeJS.ProcessEnv = {};
let endpoints: readonly string[] = [];
let stop: SharedCluster["stop"];

beforeAll(async () => {
  ({ folder, env, endpoints, stop } = await startCluster());
});

afterAll(() => stop());

const ok = (...args: readonly string[]) => runOk(args, env);

function fails(...args: readonly string[]): Promise<Finished> {
  return run(args, env);
}

describe("data commands", () => {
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
});

describe("operations commands", () => {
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
