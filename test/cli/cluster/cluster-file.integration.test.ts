// A local cluster's cluster.json is reused at the next start, and an unrelated folder is never taken over. These tests use real
// folders.

import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import fs from "node:fs/promises";
import { join } from "node:path";
import { beforeEach, expect, test } from "vitest";
import {
  type ClusterFile,
  type ClusterPorts,
  findCluster,
  saveCluster,
} from "../../../src/cli/cluster/cluster-file.js";
import { addDesktopFiles } from "../../support/desktop-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { replace, systemError } from "../surroundings.js";

const DEFAULT_PORTS = { port: undefined, httpPort: undefined };
let parent = "";

async function openClusterFile(folder: string, ports: ClusterPorts): Promise<ClusterFile> {
  const cluster = findCluster(folder, ports);
  await saveCluster(folder, cluster);
  return cluster;
}

beforeEach(() => {
  parent = temporaryFolder();
});

test("the first start creates three nodes and a unique id, and the next reuses them", async () => {
  const folder = join(parent, "not", "there", "yet");
  const first = await openClusterFile(folder, DEFAULT_PORTS);
  expect(first.nodes.map(({ listen, http }) => [listen, http])).toEqual([
    ["127.0.0.1:7001", "127.0.0.1:8001"],
    ["127.0.0.1:7002", "127.0.0.1:8002"],
    ["127.0.0.1:7003", "127.0.0.1:8003"],
  ]);
  expect(await openClusterFile(folder, DEFAULT_PORTS)).toEqual(first);
  expect((await openClusterFile(join(parent, "other"), DEFAULT_PORTS)).clusterId).not.toBe(first.clusterId);
});

test("an empty folder is treated like a missing one", async () => {
  expect((await openClusterFile(parent, DEFAULT_PORTS)).nodes).toHaveLength(3);
});

test("custom ports are saved, and conflicting ports are rejected later", async () => {
  const made = await openClusterFile(join(parent, "data"), { port: 9101, httpPort: 9201 });
  expect(await openClusterFile(join(parent, "data"), DEFAULT_PORTS)).toEqual(made);
  expect(await openClusterFile(join(parent, "data"), { port: 9101, httpPort: undefined })).toEqual(made);
  await expect(openClusterFile(join(parent, "data"), { port: 7001, httpPort: undefined })).rejects.toThrow(
    /created for 127\.0\.0\.1:9101.*omit --port/,
  );
  for (const port of [9101, undefined]) {
    expect(await openClusterFile(join(parent, "data"), { port, httpPort: 9201 })).toEqual(made);
    await expect(openClusterFile(join(parent, "data"), { port, httpPort: 9202 })).rejects.toThrow(
      /was created for/,
    );
  }
});

test("rejects overlapping ports before writing anything", async () => {
  const folder = join(parent, "data");
  await expect(openClusterFile(folder, { port: 8000, httpPort: undefined })).rejects.toThrow(
    expect.objectContaining({
      exitStatus: 2,
      message: expect.stringContaining("8001 would be used twice"),
    }),
  );
  expect(existsSync(folder)).toBe(false);
});

test("rejects a folder with unrelated files and leaves it unchanged", async () => {
  for (const name of ["letter.txt", "cluster.json.tmp"]) writeFileSync(join(parent, name), "dear");
  await expect(openClusterFile(parent, DEFAULT_PORTS)).rejects.toThrow(/choose another folder with --data/);
  expect(existsSync(join(parent, "cluster.json"))).toBe(false);
});

test("accepts a folder that has only the files of a desktop", async () => {
  addDesktopFiles(parent);
  expect((await openClusterFile(parent, DEFAULT_PORTS)).nodes).toHaveLength(3);
});

test("rejects a path that is a file", async () => {
  const file = join(parent, "file");
  writeFileSync(file, "");
  await expect(openClusterFile(file, DEFAULT_PORTS)).rejects.toThrow(/is not a folder/);
});

test.each(["", "{}", "[1]", '{"format":2,"clusterId":"x","nodes":[]}', "\0\0"])(
  "rejects a cluster.json containing %j and leaves it unchanged",
  async (content) => {
    const path = join(parent, "cluster.json");
    writeFileSync(path, content);
    await expect(openClusterFile(parent, DEFAULT_PORTS)).rejects.toThrow(/cannot be read as the description/);
    expect(readFileSync(path, "utf8")).toBe(content);
  },
);

const NODE = { id: 1, listen: "h:1", http: "h:2" };

test.each<[string, object]>([
  ["an unknown format", { format: 2 }],
  ["no id", { clusterId: undefined }],
  ["two nodes", { nodes: [NODE, NODE] }],
  ["four nodes", { nodes: [NODE, NODE, NODE, NODE] }],
  ["a null node", { nodes: [NODE, NODE, null] }],
  ["a non-integer node id", { nodes: [NODE, NODE, { ...NODE, id: 1.5 }] }],
  ["a node without an address", { nodes: [NODE, NODE, { ...NODE, listen: undefined }] }],
  ["a node without an HTTP address", { nodes: [NODE, NODE, { ...NODE, http: undefined }] }],
])("rejects an otherwise valid cluster.json with %s", (_, wrong) => {
  const cluster = { clusterId: "c", nodes: [NODE, NODE, NODE] };
  const found = (changed: object) => {
    writeFileSync(join(parent, "cluster.json"), JSON.stringify({ format: 1, ...cluster, ...changed }));
    return findCluster(parent, DEFAULT_PORTS);
  };
  expect(found({})).toEqual(cluster);
  expect(() => found(wrong)).toThrow(expect.objectContaining({ exitStatus: 1, reason: "foreignData" }));
});

test("cluster.json is written atomically and only once", async () => {
  const made = await openClusterFile(join(parent, "made"), DEFAULT_PORTS);
  replace(fs, "writeFile", async (path: string, text: string) => {
    writeFileSync(path, text.slice(0, 5));
    throw systemError("ENOSPC");
  });
  expect(await openClusterFile(join(parent, "made"), DEFAULT_PORTS)).toEqual(made);
  const folder = join(parent, "new");
  await expect(openClusterFile(folder, DEFAULT_PORTS)).rejects.toThrow(
    expect.objectContaining({ exitStatus: 1, reason: "notWritable" }),
  );
  expect(findCluster(folder, DEFAULT_PORTS).nodes).toHaveLength(3);
});

test("recovers from a start that was interrupted while writing", async () => {
  const folder = join(parent, "data");
  mkdirSync(folder);
  writeFileSync(join(folder, "cluster.json.tmp"), "{");
  expect((await openClusterFile(folder, DEFAULT_PORTS)).nodes).toHaveLength(3);
});

test("writes nothing until saving, and reports a folder that cannot be created", async () => {
  const folder = join(parent, "data");
  const cluster = findCluster(folder, DEFAULT_PORTS);
  expect(existsSync(folder)).toBe(false);
  const file = join(parent, "file");
  writeFileSync(file, "");
  await expect(saveCluster(join(file, "data"), cluster)).rejects.toThrow(
    /cannot be written .*choose another folder/,
  );
});

test("reports a folder whose creation fails with ENOENT, as in /proc", async ({ skip }) => {
  skip(process.platform !== "linux", "only Linux has /proc");
  const cluster = findCluster("/proc/placement", DEFAULT_PORTS);
  await expect(saveCluster("/proc/placement/data", cluster)).rejects.toThrow(/cannot be written \(ENOENT/);
});
