// Commands that end a real process, or block it until it is killed.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import { runInProcess } from "../cli/recorded-output.js";
import { addressesFor } from "../support/nodes.js";
import { temporaryFolder } from "../support/temporary-folder.js";

const PROGRAM = fileURLToPath(new URL("poisoned-embedder.mjs", import.meta.url));

test.each(["exhaust", "spin"])(
  "a node that keeps dying in the command %s names it, and goes on after a skip",
  async (command) => {
    const folder = temporaryFolder();
    const [{ address }] = await addressesFor(1);

    /** Yields the lines of one process, and kills it if it spins. */
    async function* run(...args: string[]): AsyncGenerator<string, undefined> {
      const child = spawn(process.execPath, ["--max-old-space-size=96", PROGRAM, folder, address, ...args], {
        stdio: ["ignore", "pipe", "ignore"],
      });
      const closed = once(child, "close");
      onTestFinished(async () => {
        child.kill("SIGKILL");
        await closed;
      });
      for await (const line of createInterface(child.stdout)) {
        if (line === "spinning") child.kill("SIGKILL");
        else if (!line.startsWith("{")) yield line;
      }
      await closed;
    }

    for (const args of [[command], [], [], []]) expect((await run(...args).next()).value).toBeUndefined();
    const diagnosis = await runInProcess("doctor", folder);
    const lines = run();
    const report = (await lines.next()).value ?? "";
    const [, index = expect.fail(report), name] =
      /died repeatedly while it applied entry (\d+) \((\w+),/.exec(report) ?? [];
    expect(name).toBe(command);
    expect(diagnosis.lines.join()).toContain(`skip-entry ${index}`);
    expect(await runInProcess("skip-entry", index, "--endpoints", address)).toMatchObject({ status: 0 });
    expect((await lines.next()).value).toBe("count 1");
    expect((await runInProcess("doctor", folder)).lines.join()).toContain(`entry ${index} (${command},`);
  },
);
