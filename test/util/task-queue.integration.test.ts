// Runs the built package with the globals of a DOM, as Jest and Vitest do for the tests of a web application.

import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";

const REGISTER = `
  const { EventTarget, Event, CustomEvent } = new Window();
  Object.assign(globalThis, { EventTarget, Event, CustomEvent });`;
const IMPORT = `
  const { PlacementClient } = await import("raft-node");
  const { TaskQueue } = await import("./dist/util/task-queue.js");`;

test.for([
  ["before", REGISTER + IMPORT],
  ["after", IMPORT + REGISTER],
])("the package runs queued tasks if a DOM is registered %s the import", ([, setUp]) => {
  const input = `
    import { Window } from "happy-dom";
    ${setUp}
    await new PlacementClient({ endpoints: "127.0.0.1:1" }).close();
    const queue = new TaskQueue(1);
    const [result] = await Promise.all([queue.add(async () => "done"), queue.onIdle()]);
    console.log(result);`;
  const options = { input, encoding: "utf8", cwd: new URL("../..", import.meta.url) } as const;
  expect(execFileSync(process.execPath, ["--input-type=module"], options)).toBe("done\n");
});
