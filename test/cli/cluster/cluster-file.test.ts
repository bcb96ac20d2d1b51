// What a local cluster keeps about itself: found again at the second start, and never taken from somebody else's
// folder. Real folders.

import fs, { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import {
  type ClusterFile,
  type ClusterPorts,
  findCluster,
  saveCluster,
} from "../../../src/cli/cluster/cluster-file.js";
import { replace, systemError } from "../surroundings.js";

const DEFAULT_PORTS = { port: undefined, httpPort: undefined };
let parent = "";

function openClusterFile(folder: string, ports: ClusterPorts): ClusterFile {
  const cluster = findCluster(folder, ports);
  saveCluster(folder, cluster);
  return cluster;
}

beforeEach(() => {
  parent = mkdtempSync(join(tmpdir(), "cluster-file-"));
});

afterEach(() => rmSync(parent, { recursive: true }));

test("a first start makes three nodes with an id of their own, a second finds the same", () => {
  const folder = join(parent, "not", "there", "yet");
  const first = openClusterFile(folder, DEFAULT_PORTS);
  expect(first.nodes.map(({ listen, http }) => [listen, http])).toEqual([
    ["127.0.0.1:7001", "127.0.0.1:8001"],
    ["127.0.0.1:7002", "127.0.0.1:8002"],
    ["127.0.0.1:7003", "127.0.0.1:8003"],
  ]);
  expect(openClusterFile(folder, DEFAULT_PORTS)).toEqual(first);
  expect(openClusterFile(join(parent, "other"), DEFAULT_PORTS).clusterId).not.toBe(first.clusterId);
});

test("an empty folder is as good as none", () => {
  expect(openClusterFile(parent, DEFAULT_PORTS).nodes).toHaveLength(3);
});

test("other ports are kept, and named when they no longer fit", () => {
  const made = openClusterFile(join(parent, "data"), { port: 9101, httpPort: 9201 });
  expect(openClusterFile(join(parent, "data"), DEFAULT_PORTS)).toEqual(made);
  expect(openClusterFile(join(parent, "data"), { port: 9101, httpPort: undefined })).toEqual(made);
  expect(() => openClusterFile(join(parent, "data"), { port: 7001, httpPort: undefined })).toThrow(
    /created for 127\.0\.0\.1:9101.*omit --port/,
  );
  for (const port of [9101, undefined]) {
    expect(openClusterFile(join(parent, "data"), { port, httpPort: 9201 })).toEqual(made);
    expect(() => openClusterFile(join(parent, "data"), { port, httpPort: 9202 })).toThrow(/was created for/);
  }
});

test("ports that overlap are refused before anything is written", () => {
  const folder = join(parent, "data");
  expect(() => openClusterFile(folder, { port: 8000, httpPort: undefined })).toThrow(
    expect.objectContaining({
      exitStatus: 2,
      message: expect.stringContaining("8001 would be used twice"),
    }),
  );
  expect(existsSync(folder)).toBe(false);
});

test("a folder with other things in it is refused and stays as it is", () => {
  for (const name of ["letter.txt", "cluster.json.tmp"]) writeFileSync(join(parent, name), "dear");
  expect(() => openClusterFile(parent, DEFAULT_PORTS)).toThrow(/choose another folder with --data/);
  expect(existsSync(join(parent, "cluster.json"))).toBe(false);
});

test("a file in the folder's place is refused", () => {
  const file = join(parent, "file");
  writeFileSync(file, "");
  expect(() => openClusterFile(file, DEFAULT_PORTS)).toThrow(/is not a folder/);
});

test.each(["", "{}", "[1]", '{"format":2,"clusterId":"x","nodes":[]}', "\0\0"])(
  "a cluster.json that says %j is refused and stays as it is",
  (content) => {
    const path = join(parent, "cluster.json");
    writeFileSync(path, content);
    expect(() => openClusterFile(parent, DEFAULT_PORTS)).toThrow(/cannot be read as the description/);
    expect(readFileSync(path, "utf8")).toBe(content);
  },
);

const NODE = { id: 1, listen: "h:1", http: "h:2" };

test.each<[string, object]>([
  ["another format", { format: 2 }],
  ["no id", { clusterId: undefined }],
  ["two nodes", { nodes: [NODE, NODE] }],
  ["four nodes", { nodes: [NODE, NODE, NODE, NODE] }],
  ["a node that is none", { nodes: [NODE, NODE, null] }],
  ["a node whose id is no whole number", { nodes: [NODE, NODE, { ...NODE, id: 1.5 }] }],
  ["a node without an address", { nodes: [NODE, NODE, { ...NODE, listen: undefined }] }],
  ["a node without an address for HTTP", { nodes: [NODE, NODE, { ...NODE, http: undefined }] }],
])("a cluster.json with %s is refused, though all else is right", (_, wrong) => {
  const cluster = { clusterId: "c", nodes: [NODE, NODE, NODE] };
  const found = (changed: object) => {
    writeFileSync(join(parent, "cluster.json"), JSON.stringify({ format: 1, ...cluster, ...changed }));
    return findCluster(parent, DEFAULT_PORTS);
  };
  expect(found({})).toEqual(cluster);
  expect(() => found(wrong)).toThrow(expect.objectContaining({ exitStatus: 1, reason: "foreignData" }));
});

test("a cluster.json is there as a whole or not at all, and is not written again", () => {
  const made = openClusterFile(join(parent, "made"), DEFAULT_PORTS);
  const write = fs.writeFileSync;
  replace(fs, "writeFileSync", (path: string, text: string) => {
    write(path, text.slice(0, 5));
    throw systemError("ENOSPC");
  });
  expect(openClusterFile(join(parent, "made"), DEFAULT_PORTS)).toEqual(made);
  const folder = join(parent, "new");
  expect(() => openClusterFile(folder, DEFAULT_PORTS)).toThrow(
    expect.objectContaining({ exitStatus: 1, reason: "notWritable" }),
  );
  expect(findCluster(folder, DEFAULT_PORTS).nodes).toHaveLength(3);
});

test("a start that was cut short while it wrote is made good by the next", () => {
  const folder = join(parent, "data");
  mkdirSync(folder);
  writeFileSync(join(folder, "cluster.json.tmp"), "{");
  expect(openClusterFile(folder, DEFAULT_PORTS).nodes).toHaveLength(3);
});

test("nothing is written before the cluster is saved, and a folder that cannot be made is named", () => {
  const folder = join(parent, "data");
  const cluster = findCluster(folder, DEFAULT_PORTS);
  expect(existsSync(folder)).toBe(false);
  const file = join(parent, "file");
  writeFileSync(file, "");
  expect(() => saveCluster(join(file, "data"), cluster)).toThrow(/cannot be written .*choose another folder/);
});

test("a folder that a file system calls missing and cannot make, as /proc does, is named too", ({ skip }) => {
  skip(process.platform !== "linux", "only Linux has /proc");
  const cluster = findCluster("/proc/placement", DEFAULT_PORTS);
  expect(() => saveCluster("/proc/placement/data", cluster)).toThrow(/cannot be written \(ENOENT/);
});
