// Runs the built package with the globals of a DOM, as Jest and Vitest do for the tests of a web application.

import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";

const PROGRAM = `
  import { Window } from "happy-dom";
  const { EventTarget, Event, CustomEvent } = new Window();
  Object.assign(globalThis, { EventTarget, Event, CustomEvent });
  const { PlacementClient } = await import("raft-node");
  await new PlacementClient({ endpoints: "127.0.0.1:1" }).close();
  const { TaskQueue } = await import("./dist/util/task-queue.js");
  console.log(await new TaskQueue(1).add(async () => "done"));`;

test("the package loads and runs queued tasks if EventTarget is that of a DOM", () => {
  const options = { input: PROGRAM, encoding: "utf8", cwd: new URL("../..", import.meta.url) } as const;
  expect(execFileSync(process.execPath, ["--input-type=module"], options)).toBe("done\n");
});
