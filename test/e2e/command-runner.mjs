// Runs the `raft-node` command lines that the parent sends, one at a time. Exits when the parent disconnects, unless a
// command has left a handle open.

import { runProgram } from "../../dist/cli/program.js";

process.on("message", async ({ args, env }) => {
  const before = { ...process.env };
  Object.assign(process.env, env);
  let [stdout, stderr] = ["", ""];
  const status = await runProgram(args, {
    line: (text) => {
      stdout += `${text}\n`;
    },
    bytes: (value) => {
      stdout += Buffer.from(value).toString();
    },
    note: (text) => {
      stderr += `${text}\n`;
    },
  });
  for (const name of Object.keys(env)) {
    if (before[name] === undefined) delete process.env[name];
    else process.env[name] = before[name];
  }
  process.send({ status, stdout, stderr });
});
