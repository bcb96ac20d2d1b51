import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";

const CHILD = fileURLToPath(new URL("crowded-child.mjs", import.meta.url));

test("a node whose state fills most of its heap warns once, and can still take a snapshot", async () => {
  const [port] = await freePorts(1);
  const args = ["--expose-gc", "--max-old-space-size=96", CHILD, temporaryFolder(), `127.0.0.1:${port}`];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  expect(stdout.trim().split("\n")).toEqual(["started", "warned", "saved"]);
});
