import type { PlacementConfig } from "../../../../src/store/config.js";
import { TestCluster } from "../../../store/cluster.js";

export interface ConsoleCluster {
  readonly cluster: TestCluster;
  /** Returns the URL of a page in a node's console, such as `cluster` or `keys/a`. */
  url(id: bigint, page?: string): string;
}

export async function startConsoles(
  onTestFinished: (run: () => Promise<void>) => void,
  { nodes = 3, ...overrides }: Partial<PlacementConfig> & { readonly nodes?: number } = {},
): Promise<ConsoleCluster> {
  // The browser uses much of the CPU, so shorter ticks would cause spurious elections. A single node is not affected.
  const tickIntervalMs = nodes === 1 ? 10 : 100;
  const options = { overrides: { http: "127.0.0.1:0", tickIntervalMs, ...overrides } };
  const cluster = await TestCluster.start(onTestFinished, nodes, { ...options, spare: 1 });
  await cluster.leader();
  const url = (id: bigint, page = "") => {
    const scheme = overrides.tls === undefined ? "http" : "https";
    return `${scheme}://127.0.0.1:${cluster.node(id).httpAddress?.port}/#/${page}`;
  };
  return { cluster, url };
}
