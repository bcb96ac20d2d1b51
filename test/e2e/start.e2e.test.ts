// Tests `raft-node start` with one real process: durability across SIGKILL, shutdown and startup errors.

import { existsSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";
import { jsonLines, MAIN, run, runAlone, start, startListening } from "./support.js";

interface Node {
  readonly data: string;
  readonly listen: string;
  readonly args: readonly string[];
}

/** Describes a single-node cluster. */
async function newNode(): Promise<Node> {
  const [port = 0] = await freePorts(1);
  const data = join(temporaryFolder(), "node");
  const listen = `127.0.0.1:${port}`;
  const own = ["--id", "1", "--cluster-id", "alone", "--data", data, "--listen", listen];
  return { data, listen, args: ["start", ...own, "--members", `1=${listen}`] };
}

function replaced(args: readonly string[], flag: string, value: string): string[] {
  const at = args.indexOf(flag);
  return args.map((arg, index) => (index === at + 1 ? value : arg));
}

describe("a single node", () => {
  test("keeps acknowledged writes after SIGKILL", async () => {
    const { args, listen } = await newNode();
    const first = await startListening(args);
    expect(await run(["put", "kept", "yes", "-e", listen])).toMatchObject({ status: 0 });
    first.signal("SIGKILL");
    await first.finished;
    await startListening(args);
    expect(await run(["get", "kept", "-e", listen])).toMatchObject({ status: 0, stdout: "yes" });
  });

  test.each(["SIGTERM", "SIGINT"] as const)(
    "survives SIGHUP and exits cleanly on %s, logging only JSON",
    async (signal) => {
      const { args } = await newNode();
      const node = await startListening(args);
      node.signal("SIGHUP");
      await node.says(/reloading certificates and tokens/);
      node.signal(signal);
      const { status, stdout, stderr } = await node.finished;
      expect({ status, stderr }).toEqual({ status: 0, stderr: "" });
      expect(jsonLines(stdout).at(-1)).toMatchObject({ node: "1", msg: "stopped" });
    },
  );

  test.runIf(existsSync("/dev/full"))("keeps running when its log output hits a full disk", async () => {
    const { args, listen } = await newNode();
    const line = [process.execPath, MAIN, ...args].map((word) => `'${word}'`).join(" ");
    const node = new TestProcess("sh", ["-c", `exec ${line} > /dev/full`]);
    onTestFinished(() => node.kill());
    expect(await run(["put", "k", "v", "-e", listen, "--deadline-ms", "30000"])).toMatchObject({ status: 0 });
    node.signal("SIGTERM");
    expect(await node.finished).toMatchObject({ status: 0, stderr: "" });
  });

  test("reads its settings from a file, and changes its log level at run time", async () => {
    const { listen, data } = await newNode();
    const file = join(temporaryFolder(), "node.toml");
    const text = `id = 1\ncluster-id = "alone"\nlisten = "${listen}"\nmembers = { 1 = "${listen}" }\nlog-level = "warn"\nmax-value-bytes = 10\n`;
    writeFileSync(file, text);
    const node = start(["start", "--config", file, "--data", data]);
    // At level warn, the node does not log that it is listening.
    const first = await run(["put", "k", "0123456789", "-e", listen, "--deadline-ms", "30000"]);
    expect(first.status, first.stderr).toBe(0);
    expect((await run(["put", "k", "0123456789x", "-e", listen])).status).toBe(1);
    expect(node.stdout).not.toContain('"level":30');
    expect(await run(["log-level", data])).toMatchObject({ status: 0, stdout: "configured\n" });
    expect(await run(["log-level", data, "info"])).toMatchObject({ status: 0, stdout: "info, within 1 s\n" });
    await node.says(/"level":"info","msg":"log level changed"/);
    expect(await run(["log-level", data, "configured", "--json"])).toMatchObject({
      stdout: '{"level":"configured"}\n',
    });
    await node.says(/"level":"warn","msg":"log level changed"/);
    node.signal("SIGTERM");
    expect((await node.finished).status).toBe(0);
    expect(await run(["log-level", data, "debug"])).toMatchObject({
      status: 1,
      stderr: expect.stringContaining("no node is running in"),
    });
  });

  test("started with --join, rejects writes until it is added to a cluster", async () => {
    const { args, listen } = await newNode();
    await startListening([...args.slice(0, args.indexOf("--members")), "--join"]);
    const { status, stderr } = await run(["put", "k", "v", "-e", listen]);
    expect(status, stderr).toBe(4);
    expect(stderr).toMatch(/node 1 is not a member of a cluster/);
    expect((await run(["status", "-e", listen])).stdout).toMatch(/ none +\d/);
  });
});

describe("startup errors", () => {
  test("reports a port that is in use", async () => {
    const { args, listen } = await newNode();
    const other = createServer();
    await new Promise<void>((resolve) => other.listen(Number(listen.split(":")[1]), "127.0.0.1", resolve));
    onTestFinished(() => void other.close());
    expectOneSentence(await runAlone(args), /in use/);
  });

  test("reports a listen address that is not local", async () => {
    const { args } = await newNode();
    expectOneSentence(
      await runAlone([...replaced(args, "--listen", "203.0.113.1:7001"), "--insecure-peers"]),
      /not an address of this host/,
    );
  });

  test("reports a data folder that is in use, or belongs to another node or cluster", async () => {
    const { args, listen } = await newNode();
    const owner = await startListening(args);
    const [port = 0] = await freePorts(1);
    expectOneSentence(await runAlone(replaced(args, "--listen", `127.0.0.1:${port}`)), /process/);
    owner.signal("SIGTERM");
    await owner.finished;
    const anotherNode = replaced(replaced(args, "--id", "2"), "--members", `2=${listen}`);
    const anotherCluster = replaced(args, "--cluster-id", "another");
    for (const other of [anotherNode, anotherCluster]) {
      expectOneSentence(await runAlone(other), /belongs|other|another/);
    }
  });

  test("reports a data folder that is a file", async () => {
    const { args, data } = await newNode();
    writeFileSync(data, "");
    expectOneSentence(await runAlone(args), /node/);
  });
});

function expectOneSentence(
  { status, stderr }: { readonly status: number | null; readonly stderr: string },
  message: RegExp,
): void {
  expect(status, stderr).toBe(1);
  expect(stderr).toMatch(/^error: .*\n$/);
  expect(stderr).toMatch(message);
}
