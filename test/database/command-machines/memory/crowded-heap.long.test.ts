import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { memoryShare } from "../../../../src/util/memory-limit.js";
import { freePorts } from "../../../support/ports.js";
import { NO_INCREMENTAL_MARKING } from "../../../support/small-heap.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

const CHILD = fileURLToPath(new URL("crowded-child.mjs", import.meta.url));

const IN_WORKER = `new worker_threads.Worker(process.argv[1], {
  argv: process.argv.slice(2),
  resourceLimits: { maxOldGenerationSizeMb: 96 },
})`;
const PERCENTAGE = "--max-old-space-size-percentage";

test.for<[string, string[]]>([
  ["a size", ["--max-old-space-size=96"]],
  ["a percentage", [`${PERCENTAGE}=${(100 * 96 * 1024 * 1024) / memoryShare(1, Number.POSITIVE_INFINITY)}`]],
  ["a worker's options", ["--eval", IN_WORKER]],
])(
  "a node whose state fills most of a heap limited by %s warns once, and can still take a snapshot",
  async ([, flags]) => {
    const [port] = await freePorts(1);
    const args = [
      "--expose-gc",
      NO_INCREMENTAL_MARKING,
      ...flags,
      CHILD,
      temporaryFolder(),
      `127.0.0.1:${port}`,
    ];
    const { stdout } = await promisify(execFile)(process.execPath, args);
    expect(stdout.trim().split("\n")).toEqual(["started", "warned", "saved"]);
  },
);
