// Behaviour shared by all commands: help, the version, and how each outcome maps to an exit status and a message.

import { createRouterTransport } from "@connectrpc/connect";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { CommandError, EXIT_STATUS_HELP, ExitStatus } from "../../src/cli/exit-status.js";
import { type Output, OutputClosed } from "../../src/cli/output.js";
import { runProgram } from "../../src/cli/program.js";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { packageVersion } from "../../src/server/package-files.js";
import { callInMemory } from "./called-nodes.js";
import { runInProcess } from "./recorded-output.js";

const TO_NODE = ["-e", "h:1", "--deadline-ms", "600000"];

beforeEach(() => {
  const responses = { exists: () => ({ exists: false, revision: 1n }), set: () => ({ revision: 1n }) };
  callInMemory(() => createRouterTransport(({ service }) => service(KvService, responses)));
});
afterEach(() => {
  vi.restoreAllMocks();
  vi.unstubAllEnvs();
});

test("exit statuses are stable, and their names are the default error reasons", () => {
  const reasons = Object.values(ExitStatus).map((status) => [status, new CommandError(status, "so").reason]);
  expect(Object.fromEntries(reasons)).toEqual({
    0: "ok",
    1: "failed",
    2: "usage",
    3: "notFound",
    4: "unavailable",
    5: "outcomeUnknown",
    6: "refused",
    7: "lost",
  });
});

describe("help", () => {
  test.each(["", "--help", "start --help", "completion bash", "completion zsh", "completion fish"])(
    "`raft-node %s` uses that name, also when it is run as placement-center",
    async (line) => {
      vi.spyOn(process, "argv", "get").mockReturnValue(["node", "/usr/bin/placement-center"]);
      const { lines, notes } = await runInProcess(...line.split(" ").filter(Boolean));
      expect(lines.join() + notes).toContain("raft-node ");
      expect(lines.join() + notes).not.toContain("placement-center");
    },
  );

  test("--help prints to standard output and lists the exit statuses", async () => {
    const { status, lines, notes } = await runInProcess("--help");
    expect([status, notes]).toEqual([ExitStatus.ok, ""]);
    expect(lines.join("\n")).toContain(EXIT_STATUS_HELP);
  });

  test("a command's help shows each option's default", async () => {
    const { status, lines } = await runInProcess("start", "-h");
    const text = lines.join(" ").replaceAll(/\s+/g, " ");
    expect(status).toBe(ExitStatus.ok);
    expect(text).toContain("--data <folder> the data folder, which only this node may use --listen");
    expect(text).toContain("for peers and clients (default: 127.0.0.1:7001)");
    expect(text).toContain("(default: none: then join or addresses is required) --join [true|false]");
    expect(text).toContain("instead of members --tls-cert <file>");
  });

  test.each([[""], ["member"]])(
    "a missing command after %j is a usage error and prints help to standard error",
    async (word) => {
      const { status, lines, notes } = await runInProcess(...(word === "" ? [] : [word]));
      expect([status, lines]).toEqual([ExitStatus.usage, []]);
      expect(notes).toMatch(new RegExp(`^Usage: raft-node ${word}`));
      expect(notes).not.toContain("error:");
    },
  );
});

test("an unknown command is reported once, with a suggestion", async () => {
  expect(await runInProcess("recovr")).toEqual({
    status: ExitStatus.usage,
    lines: [],
    notes: "error: unknown command 'recovr'\n(Did you mean recover?)",
  });
});

describe("the version", () => {
  test.each(["-V", "--version", "completion --version", "log dump -V"])(
    "%s prints the version",
    async (line) => {
      expect(await runInProcess(...line.split(" "))).toEqual({
        status: 0,
        lines: [packageVersion()],
        notes: "",
      });
    },
  );

  test.each(["put flags -V", "put flags -Verbose", "put flags --version", "put -V value"])(
    "%s is a usage error and does not print the version",
    async (line) => {
      expect(await runInProcess(...line.split(" "), ...TO_NODE)).toMatchObject({
        status: ExitStatus.usage,
        lines: [],
        notes: expect.stringMatching(/unknown option '-/),
      });
    },
  );

  test("-V is an ordinary value after --", async () => {
    expect((await runInProcess("put", ...TO_NODE, "--", "flags", "-V")).lines).toEqual([
      "flags: written at revision 1",
    ]);
  });
});

describe("a command that exits with status 3", () => {
  async function endWith(failing: Partial<Output>, ...options: readonly string[]) {
    const notes: string[] = [];
    const output = { line: () => {}, bytes: () => {}, note: (text: string) => void notes.push(text) };
    const status = await runProgram(["exists", "k", ...TO_NODE, ...options], { ...output, ...failing });
    return { status, notes };
  }

  test("keeps its status and stays silent if its output is closed", async () => {
    expect(await endWith({ drained: () => Promise.reject(new OutputClosed()) })).toEqual({
      status: ExitStatus.notFound,
      notes: [],
    });
  });

  const bug = new TypeError("x is not a function");
  const socketError = Object.assign(new Error("read ECONNRESET"), { code: "ECONNRESET", syscall: "read" });
  const fileError = Object.assign(new Error("EACCES: open 'x'"), {
    code: "EACCES",
    syscall: "open",
    path: "x",
  });
  test.each<[string, unknown, string | undefined]>([
    ["ENOSPC", new CommandError(ExitStatus.failed, "disk full", "ENOSPC"), "disk full"],
    ["EACCES", fileError, fileError.message],
    ["unexpected", bug, bug.stack],
    ["unexpected", socketError, socketError.stack],
    ["unexpected", "no error at all", "no error at all"],
  ])("exits with 1 and the reason %s if writing its output fails: %s", async (reason, error, message) => {
    const failing = { drained: () => Promise.reject(error) };
    expect(await endWith(failing)).toEqual({ status: ExitStatus.failed, notes: [`error: ${message}`] });
    expect(await endWith(failing, "--json")).toEqual({
      status: ExitStatus.failed,
      notes: [JSON.stringify({ error: { reason, message } })],
    });
  });
});

test("start rejects a misspelt variable without also warning about it", async () => {
  vi.stubEnv("PLACEMENT_LISTN", "h:1");
  expect(await runInProcess("start", "--check-config")).toEqual({
    status: ExitStatus.usage,
    lines: [],
    notes: "error: unknown variable PLACEMENT_LISTN in the environment: did you mean PLACEMENT_LISTEN?",
  });
});
