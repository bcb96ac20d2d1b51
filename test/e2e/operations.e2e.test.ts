// Runs the commands of the manual's pages on operations in one shell and an empty folder, with real processes.
// Only the ports are replaced, with free ones.

import { mkdirSync, readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { binFolder, commandsOf, freeDecade, runScript, saveFiles } from "./script.js";

const PORTS_IN_DOCUMENT = "710";
/** It is below the test's own timeout, so that a failure shows the script's output. */
const TIMEOUT_MS = 350_000;

/** Returns the output. The script stops at the first command that fails. */
async function run(steps: readonly string[], cwd: string): Promise<string> {
  const path = binFolder(temporaryFolder(), {
    npx: '[ "$1" != --no-install ] || shift; shift; exec raft-node "$@"',
  });
  const script = steps
    .join("\n")
    .replaceAll(`127.0.0.1:${PORTS_IN_DOCUMENT}`, `127.0.0.1:${await freeDecade()}`);
  const { status, output } = await runScript(script, { cwd, path, timeoutMs: TIMEOUT_MS });
  expect(status, output.slice(-8_000)).toBe(0);
  return output;
}

// The pages of docs/operate/ describe these steps in words. The functions are those of docs/database/running.md.
const STOP_ALL = "for id in 1 2 3; do stop_node $id; done";
const START_ALL = "for id in 1 2 3; do start_node $id; done; for id in 1 2 3; do await_node $id; done";
const READ_ROW = "raft-node table get seats 12";

/** Starts a node whose port has moved up by six. */
function startMoved(id: number): string {
  return `ADVERTISE=127.0.0.1:710${id + 6} HTTP=127.0.0.1:710${id + 3} DATA=data/${id} node server.mjs >> node-${id}.log 2>&1 &
    echo $! > node-${id}.pid`;
}

/** Returns the commands of a section. Each section assumes the cluster id `seats`, so that is replaced by the current one. */
function operate(page: string, title?: string): string {
  return commandsOf(`docs/operate/${page}.md`, title)
    .replaceAll("--confirm seats", "--confirm $CLUSTER_ID")
    .replaceAll("seats-2", "$CLUSTER_ID-2");
}

/** Stops the cluster, lets `steps` make the folder of node 1 from those in `former/`, and starts the new cluster. */
function rebuild(...steps: readonly string[]): string[] {
  const moveAway = "rm -rf former; mv data former; mkdir data";
  return [STOP_ALL, moveAway, ...steps, "export CLUSTER_ID=$CLUSTER_ID-2", START_ALL, READ_ROW];
}

/** Returns a folder with the installed package and the files of the guide. */
function guideProject(): string {
  const project = temporaryFolder();
  mkdirSync(join(project, "node_modules"));
  symlinkSync(PROJECT_ROOT, join(project, "node_modules/raft-node"));
  symlinkSync(join(PROJECT_ROOT, "node_modules/zod"), join(project, "node_modules/zod"));
  saveFiles("docs/database/guide.md", project);
  return project;
}

test("the manual's commands manage nodes with ids", async () => {
  await run([operate("nodes-with-ids")], temporaryFolder());
});

test("the guide's database keeps its row while the manual's commands grow, restore, recover and move it", async () => {
  const project = guideProject();
  // The timer stands in for the reader's own server, which also keeps the process alive.
  saveFiles("docs/database/running.md", project, (code) => `setInterval(() => {}, 60_000);\n${code}`);

  const steps = [
    commandsOf("docs/database/running.md"),
    "export CLUSTER_ID=seats",
    operate("restarts"),
    operate("troubleshooting"),
    operate("disks"),
    operate("backups", "Save and verify"),
    operate("backups", "Rehearse a restore"),
    "raft-node table put seats 12 null",
    operate("backups", "Read a row from a backup"),
    `raft-node table delete seats 12 --if-value '{"name":"Ada"}'`,
    operate("backups", "Undo a deletion"),
    READ_ROW,
    ...rebuild(operate("backups", "Restore")),
    ...rebuild("cp -r former/2 data/1", operate("backups", "Restore from volume snapshots")),
    ...rebuild("mv former/1 data/1", operate("recovery", "Lost quorum")),
    STOP_ALL,
    operate("recovery", "All nodes at new addresses"),
    "export ADDRESSES=127.0.0.1:7107,127.0.0.1:7108,127.0.0.1:7109",
    ...[1, 2, 3].map(startMoved),
    "export PLACEMENT_ENDPOINTS=$ADDRESSES; for id in 1 2 3; do await_node $id; done",
    "stop_node 3; ADDRESSES=127.0.0.1:7107,127.0.0.1:7108,127.0.0.1:7103 start_node 3",
    `until ${operate("members", "Move a node")} do sleep 1; done; await_node 3`,
    operate("members", "How a cluster forms"),
    operate("members", "Remove a node"),
    READ_ROW,
  ];
  const output = await run(steps, project);
  expect(output.trimEnd().split("\n").at(-1)).toBe('{"name":"Ada"}');
});

test("with the manual's certificates and tokens, a worker writes and a fourth node joins", async () => {
  const project = guideProject();
  saveFiles("docs/database/clients.md", project, (code) =>
    code.replace(/\["node-1\.example.*?\]/, 'process.env.ADDRESSES.split(","), deadlineMs: 60_000'),
  );
  const start = (id: number): string =>
    `ADVERTISE=127.0.0.1:710${id} HTTP=127.0.0.1:710${id + 4} DATA=data/${id} CERT=node-${id} node secure-server.mjs &`;
  const awaitReady = (id: number): string =>
    `until curl -sf --cacert ca.crt https://127.0.0.1:710${id + 4}/readyz; do sleep 0.2; done`;
  const steps = [
    operate("security"),
    commandsOf("docs/database/clients.md", "Limit what callers can do"),
    // The test resolves no name, so this checks the one that the page's worker calls.
    "openssl verify -CAfile ca.crt -verify_hostname node-1.example node-1.crt",
    "export ADDRESSES=127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103",
    ...[1, 2, 3].map(start),
    ...[1, 2, 3].map(awaitReady),
    "node worker.mjs",
    operate("members", "Add a node"),
    "ADDRESSES=$ADDRESSES,127.0.0.1:7104",
    start(4),
    awaitReady(4),
    `${READ_ROW} -e 127.0.0.1:7104 --token-file me.token --tls-ca ca.crt --tls-cert me.crt --tls-key me.key > row.json`,
  ];
  await run(steps, project);
  expect(JSON.parse(readFileSync(join(project, "row.json"), "utf8"))).toMatchObject({ name: "Ada" });
});
