// The command's main job, quick enough for `npm test`. The other files of this folder cover each command in depth.

import { expect, onTestFinished, test } from "vitest";
import { ExitStatus } from "../../src/cli/exit-status.js";
import { TestCluster } from "../store/cluster.js";
import { runInProcess } from "./recorded-output.js";

test("the command writes, reads and deletes keys, and reports on the node", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  const run = (...args: readonly string[]) =>
    runInProcess(...args, "--endpoints", cluster.address(1n), "--deadline-ms", "60000");
  expect(await run("put", "app/greeting", "hello")).toMatchObject({ status: ExitStatus.ok });
  expect(await run("get", "app/greeting")).toMatchObject({ status: ExitStatus.ok, lines: ["hello"] });
  expect(await run("range", "app/")).toMatchObject({ lines: ["app/greeting\thello"] });
  expect(await run("delete", "app/greeting")).toMatchObject({ status: ExitStatus.ok });
  expect(await run("get", "app/greeting")).toMatchObject({ status: ExitStatus.notFound, lines: [] });
  expect(await run("status")).toMatchObject({
    status: ExitStatus.ok,
    lines: expect.arrayContaining([expect.stringContaining("leader")]),
  });
  expect(await run("get")).toMatchObject({ status: ExitStatus.usage });
});
