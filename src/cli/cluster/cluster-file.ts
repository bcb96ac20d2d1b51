// Stores the description of a local cluster in its data folder, so that a restart finds the same cluster.

import { randomUUID } from "node:crypto";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { makeFolder } from "../../raft/storage/storage-files.js";
import { writeAtomically } from "../../server/files/atomic-write.js";
import { isDesktopFile } from "../../util/desktop-files.js";
import { messageOf } from "../../util/thrown.js";
import { CommandError, ExitStatus, usage } from "../exit-status.js";

export interface ClusterNode {
  readonly id: number;
  /** The host:port for gRPC and Connect over HTTP/2. Peers use this address too. */
  readonly listen: string;
  /** The host:port for HTTP/1.1, for curl and browsers. */
  readonly http: string;
}

export interface ClusterFile {
  readonly clusterId: string;
  readonly nodes: readonly ClusterNode[];
}

const FORMAT = 1;
const NODE_COUNT = 3;
const HOST = "127.0.0.1";

export interface ClusterPorts {
  /** The first of three consecutive ports. Undefined to use the port stored in the data folder, or the default. */
  readonly port: number | undefined;
  readonly httpPort: number | undefined;
}

export const DEFAULT_PORT = 7001;
export const DEFAULT_HTTP_PORT = 8001;

/**
 * Returns the cluster stored in a data folder, or a new one if the folder is empty. Writes nothing.
 * @throws CommandError if the folder holds other data, or was created with other ports
 */
export function findCluster(folder: string, ports: ClusterPorts): ClusterFile {
  const path = clusterPath(folder);
  if (existsSync(path)) return checkPorts(readClusterFile(path), ports, folder);
  refuseForeignFolder(folder);
  const cluster = newCluster(ports);
  refuseSharedPorts(cluster);
  return cluster;
}

/**
 * Creates the folder of a new cluster.
 * @throws CommandError if it cannot be written
 */
export async function saveCluster(folder: string, cluster: ClusterFile): Promise<void> {
  const path = clusterPath(folder);
  if (existsSync(path)) return;
  try {
    makeFolder(folder);
    const text = `${JSON.stringify({ format: FORMAT, ...cluster }, undefined, 2)}\n`;
    // A partial file would make the folder look like another program's.
    await writeAtomically(path, (temporary) => writeFile(temporary, text), { isDurable: false });
  } catch (error) {
    throw new CommandError(
      ExitStatus.failed,
      `${folder} cannot be written (${messageOf(error)}): choose another folder with --data.`,
      "notWritable",
    );
  }
}

function clusterPath(folder: string): string {
  return join(folder, "cluster.json");
}

export function nodeFolder(folder: string, node: ClusterNode): string {
  return join(folder, `node-${node.id}`);
}

/** Log files are kept outside the nodes' folders, which hold only data. */
export function nodeLogFile(folder: string, node: ClusterNode): string {
  return join(folder, "logs", `node-${node.id}.jsonl`);
}

function newCluster({
  port = DEFAULT_PORT,
  httpPort = DEFAULT_HTTP_PORT,
}: Partial<ClusterPorts>): ClusterFile {
  const nodes = Array.from({ length: NODE_COUNT }, (_, at) => ({
    id: at + 1,
    listen: `${HOST}:${(port ?? DEFAULT_PORT) + at}`,
    http: `${HOST}:${(httpPort ?? DEFAULT_HTTP_PORT) + at}`,
  }));
  return { clusterId: randomUUID(), nodes };
}

function refuseSharedPorts({ nodes }: ClusterFile): void {
  const addresses = nodes.flatMap(({ listen, http }) => [listen, http]);
  const twice = addresses.find((address, at) => addresses.indexOf(address) !== at);
  if (twice === undefined) return;
  throw usage(
    `${twice} would be used twice: the ${NODE_COUNT} ports starting at --port must not overlap those starting at --http-port`,
  );
}

function refuseForeignFolder(folder: string): void {
  if (!existsSync(folder)) return;
  let names: string[];
  try {
    names = readdirSync(folder);
  } catch {
    throw new CommandError(
      ExitStatus.failed,
      `${folder} is not a folder: choose another with --data.`,
      "foreignData",
    );
  }
  if (names.every((name) => name === "cluster.json.tmp" || isDesktopFile(name))) return;
  throw new CommandError(
    ExitStatus.failed,
    `${folder} is not empty and holds no data of a local cluster (there is no cluster.json): choose another folder with --data, or empty this one, which loses any data in it.`,
    "foreignData",
  );
}

function readClusterFile(path: string): ClusterFile {
  let content: unknown;
  try {
    content = JSON.parse(readFileSync(path, "utf8"));
  } catch {
    content = undefined;
  }
  if (isClusterFile(content)) return { clusterId: content.clusterId, nodes: content.nodes };
  throw new CommandError(
    ExitStatus.failed,
    `${path} cannot be read as the description of a local cluster: choose another folder with --data, or restore that file.`,
    "foreignData",
  );
}

/** Ports cannot change: the addresses are part of the replicated membership, so the nodes would keep dialling the old ones. */
function checkPorts(cluster: ClusterFile, { port, httpPort }: ClusterPorts, folder: string): ClusterFile {
  const asked = newCluster({ port, httpPort });
  const differs = cluster.nodes.some(
    (node, at) =>
      (port !== undefined && node.listen !== asked.nodes[at]?.listen) ||
      (httpPort !== undefined && node.http !== asked.nodes[at]?.http),
  );
  if (!differs) return cluster;
  const listens = cluster.nodes.map((node) => node.listen).join(", ");
  throw new CommandError(
    ExitStatus.failed,
    `The cluster in ${folder} was created for ${listens}: omit --port and --http-port, or choose another folder with --data.`,
    "foreignData",
  );
}

function isClusterFile(value: unknown): value is ClusterFile {
  return (
    isObject(value) &&
    value["format"] === FORMAT &&
    typeof value["clusterId"] === "string" &&
    Array.isArray(value["nodes"]) &&
    value["nodes"].length === NODE_COUNT &&
    value["nodes"].every(isClusterNode)
  );
}

function isClusterNode(value: unknown): value is ClusterNode {
  return (
    isObject(value) &&
    Number.isSafeInteger(value["id"]) &&
    typeof value["listen"] === "string" &&
    typeof value["http"] === "string"
  );
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}
