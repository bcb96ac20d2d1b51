// Fails a test during which Node.js emits a warning, in the test worker or in any process that it has started.

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach } from "vitest";

const folder = mkdtempSync(join(tmpdir(), "raft-node-warnings-"));
const file = join(folder, "warnings.txt");
writeFileSync(file, "");
// Child processes inherit the variable, and append their warnings to the file.
process.env["NODE_REDIRECT_WARNINGS"] = file;

const warnings: string[] = [];
let reportedLength = 0;

/** Real nodes may also warn of a slow disk or peer, which depends on the load of the machine. Simulated ones never do. */
const mayNodesWarn = process.env["NODES_MAY_WARN"] === "1";
const OWN_WARNING = /^.*RaftNodeWarning: .*\n(?:\(Use .*\n)?(?: .*\n)*(?:\(Use .*\n)?/gm;

function record(warning: Error): void {
  if (mayNodesWarn && warning.name === "RaftNodeWarning") return;
  // grpc-js, which tests use as a stock client, sends an IP address as the TLS server name.
  if (/ServerName.*grpc-js/s.test(warning.stack ?? "")) return;
  warnings.push(warning.stack ?? warning.message);
}

function requireNoWarnings(): void {
  const redirected = readFileSync(file, "utf8").slice(reportedLength);
  reportedLength += redirected.length;
  const unexpected = mayNodesWarn ? redirected.replace(OWN_WARNING, "") : redirected;
  if (unexpected !== "") warnings.push(`in a child process: ${unexpected}`);
  if (warnings.length > 0) throw new Error(`Node.js emitted a warning:\n${warnings.splice(0).join("\n")}`);
}

process.on("warning", record);
afterEach(requireNoWarnings);
afterAll(() => {
  process.off("warning", record);
  try {
    requireNoWarnings();
  } finally {
    rmSync(folder, { recursive: true });
  }
});
