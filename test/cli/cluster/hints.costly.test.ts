// Commands printed for pasting use the same invocation as the running one, address the right cluster, and quote unusual folder
// names.

import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { findCluster } from "../../../src/cli/cluster/cluster-file.js";
import { exampleCommands, restartCommand } from "../../../src/cli/commands/cluster.js";
import { readLockFile } from "../../../src/cli/demo/records.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { replace } from "../surroundings.js";

function calledAs(script: string): void {
  const [node = "", own = ""] = process.argv;
  process.argv[1] = script;
  onTestFinished(() => {
    process.argv.splice(0, 2, node, own);
  });
}

const newCluster = (port?: number) => findCluster("no/such/folder", { port, httpPort: undefined });

test.each([
  ["/usr/bin/raft-node", "raft-node"],
  ["/shop/node_modules/.bin/raft-node", "npx --no-install raft-node"],
  [join(process.cwd(), "dist", "cli", "main.js"), "node dist/cli/main.js"],
  ["/some where/main.js", "node '/some where/main.js'"],
])("when invoked as %s, examples use %s", (script, own) => {
  calledAs(script);
  const lines = exampleCommands(newCluster());
  expect(lines).toContain(`  ${own} put greeting hello`);
  expect(exampleCommands(newCluster(9_101))).toContain(
    `  ${own} put greeting hello --endpoints 127.0.0.1:9101,127.0.0.1:9102,127.0.0.1:9103`,
  );
});

test("every example uses the cluster's own ports", () => {
  calledAs("/usr/bin/raft-node");
  const lines = exampleCommands(findCluster("no/such/folder", { port: 17_001, httpPort: 9_201 }));
  const at = "--endpoints 127.0.0.1:17001,127.0.0.1:17002,127.0.0.1:17003";
  expect(lines.filter((line) => /raft-node|http/.test(line))).toEqual([
    ...[1, 2, 3].map((id) => `  node ${id}: http://127.0.0.1:920${id}/`),
    ...["put greeting hello", "get greeting", "status", "leader transfer"].map(
      (command) => `  raft-node ${command} ${at}`,
    ),
    expect.stringMatching(/^ {2}curl .* http:\/\/127.0.0.1:9201\/raftnode.v1.KvService\/Get$/),
  ]);
});

test("on Windows, commands have the quotes of cmd.exe", () => {
  calledAs("dist\\cli\\main.js");
  replace(process, "platform", "win32");
  const examples = exampleCommands(newCluster()).join("\n");
  expect(examples).toContain('node "dist\\cli\\main.js" put greeting hello');
  expect(examples).toContain(String.raw`-H "content-type: application/json" -d "{\"key\":\"greeting\"}"`);
  expect(restartCommand(newCluster(), 2, "my data")).toContain(`--data "${join("my data", "node-2")}"`);
});

test("the restart command uses the node's folder and quotes its name", () => {
  calledAs("/usr/bin/raft-node");
  const cluster = newCluster();
  const command = restartCommand(cluster, 2, "it's $HOME");
  const words = execFileSync("sh", ["-c", `printf '%s\\n' ${command}`], { encoding: "utf8" }).split("\n");
  const after = (flag: string) => words[words.indexOf(flag) + 1];
  expect([after("--id"), after("--data"), after("--listen"), after("--http")]).toEqual([
    "2",
    join("it's $HOME", "node-2"),
    "127.0.0.1:7002",
    "127.0.0.1:8002",
  ]);
  expect(words.slice(0, 2)).toEqual(["raft-node", "start"]);
  expect(after("--cluster-id")).toBe(cluster.clusterId);
  expect(after("--members")).toBe("1=127.0.0.1:7001,2=127.0.0.1:7002,3=127.0.0.1:7003");
});

test("the demo reads a lock file's packages as records and rejects other files", () => {
  const records = readLockFile("package-lock.json");
  const [own] = records;
  expect(own?.key).toBe("(this project)");
  expect(JSON.parse(new TextDecoder().decode(own?.value))).toMatchObject({ name: "raft-node" });
  expect(new Set(records.map(({ key }) => key)).size).toBe(records.length);
  const wrongUsage = (says: string) =>
    expect.objectContaining({ exitStatus: 2, message: expect.stringContaining(says) });
  for (const file of ["README.md", "no/such/file"]) {
    expect(() => readLockFile(file)).toThrow(wrongUsage("cannot be read as a package-lock.json"));
  }
  const file = join(temporaryFolder(), "package-lock.json");
  // Some editors add a byte order mark.
  writeFileSync(file, '\uFEFF{"packages":{"a":1}}');
  expect(readLockFile(file)).toEqual([{ key: "a", value: new TextEncoder().encode("1") }]);
  for (const text of ["{}", "null", "7", '{"packages":null}', '{"packages":"some"}']) {
    writeFileSync(file, text);
    expect(() => readLockFile(file), text).toThrow(wrongUsage("the input has no packages"));
  }
});
