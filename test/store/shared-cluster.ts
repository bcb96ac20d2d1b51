// One cluster for those tests of a file that neither stop nodes nor depend on absolute revisions.

import { afterAll } from "vitest";
import { clientOf } from "../support/client.js";
import { TestCluster } from "./cluster.js";

/** Call this at the top of a file. The returned function starts three nodes on its first call, and later deletes all keys. */
export function sharedCluster(): () => Promise<TestCluster> {
  let cluster: TestCluster | undefined;
  const stops: (() => Promise<void>)[] = [];
  afterAll(() => Promise.all(stops.map((stop) => stop())));
  return async () => {
    if (cluster === undefined) {
      cluster = await TestCluster.start((stop) => stops.push(stop), 3);
    } else {
      await clientOf(cluster.endpoints).deleteRange({ prefix: "" });
      await Promise.all(cluster.nodes.map(({ node }) => node.readIndex()));
    }
    return cluster;
  };
}
