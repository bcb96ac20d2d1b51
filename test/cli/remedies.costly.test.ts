// The commands that remedies name exist, are safe to paste into a shell, and reach scripts as data.

import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";
import { adviceOf, REMEDIES, remedy } from "../../src/raft/remedies/remedy.js";
import { freePorts } from "../support/ports.js";
import { expectKnownCommands } from "./advice.js";
import { runInProcess } from "./recorded-output.js";

test("every remedy names only commands and flags that exist", () => {
  const { resumeOperation, ...others } = REMEDIES;
  const options = Object.values(others).flatMap((entry) => entry.options());
  for (const { advice } of [...options, ...resumeOperation.options(["member", "drain", "3"])])
    expectKnownCommands(advice);
});

test.skipIf(process.platform === "win32")("a path in a command stays one argument in a shell", () => {
  const folder = "it's my $HOME; echo *";
  const [, line] = /raft-node (.*)`/.exec(adviceOf(remedy("listDamage", folder))) ?? [];
  const printed = execFileSync("sh", ["-c", `printf '%s\\n' ${line}`], { encoding: "utf8" });
  expect(printed).toBe(`log\nverify\n${folder}\n`);
});

test("--json shows the remedy of an error beside its message", async () => {
  const [port] = await freePorts(1);
  const { notes } = await runInProcess(
    "get",
    "key",
    "--json",
    "-e",
    `127.0.0.1:${port}`,
    "--deadline-ms",
    "200",
  );
  const { error } = JSON.parse(notes);
  expect(error).toMatchObject({ reason: "unreachable", remedy: { name: "nameEndpoints" } });
  expect(error.message).toContain(adviceOf(error.remedy));
});
