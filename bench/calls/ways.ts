// The ways in which a program can reach a cluster, each as a load that runs for a given time.

import { createClient } from "@connectrpc/connect";
import { createConnectTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { clusterTransport } from "../../src/client/cluster/node-transport.js";
import { RaftClientService } from "../../src/gen/raftnode/client_pb.js";
import type { Latencies, LoadSettings } from "../node/calls.js";
import { type BenchNode, measure, sleep } from "../node/cluster.js";
import { Load, type Writer } from "../node/load.js";
import { OwnService } from "./service.js";

export const BASELINES = ["propose", "empty-call"] as const;
export const WAYS = [
  "follower-write",
  "follower-read",
  "client-service",
  "own-service",
  "forwarded",
] as const;

export type WayName = (typeof BASELINES)[number] | (typeof WAYS)[number];
export type Way = (load: LoadSettings, ms: number) => Promise<Latencies>;

export interface Ways extends Disposable {
  readonly run: Readonly<Record<WayName, Way>>;
  /** Makes one call that the follower passes on with `forwardToLeader`. */
  readonly forward: Writer["propose"];
}

/** The clients of Connect run in this process. */
export function waysInto(leader: BenchNode, follower: BenchNode, endpoints: readonly string[]): Ways {
  const baseUrl = `http://${follower.address}`;
  const sessionManager = new Http2SessionManager(baseUrl);
  const stock = createConnectTransport({ baseUrl, httpVersion: "2", sessionManager });
  const cluster = clusterTransport({ endpoints, clusterId: "bench" });
  const onFollower = createClient(OwnService, stock);
  const builtIn = createClient(RaftClientService, stock);
  const onCluster = createClient(OwnService, cluster);
  const forward: Writer["propose"] = (value) => onFollower.writeOnLeader({ value });
  return {
    forward,
    run: {
      propose: (load, ms) => measure(leader, load, ms),
      "empty-call": fromHere((value) => onFollower.ignore({ value })),
      "follower-write": (load, ms) => measure(follower, { ...load, method: "write" }, ms),
      "follower-read": (load, ms) => measure(follower, { ...load, method: "read" }, ms),
      "client-service": fromHere((command) => builtIn.write({ command })),
      "own-service": fromHere((value) => onCluster.write({ value })),
      forwarded: fromHere(forward),
    },
    [Symbol.dispose]() {
      sessionManager.abort();
      void cluster.close();
    },
  };
}

function fromHere(propose: Writer["propose"]): Way {
  return async ({ inFlight, bytes }, ms) => {
    const load = new Load([{ propose }], inFlight, bytes);
    await sleep(ms);
    return load.end();
  };
}
