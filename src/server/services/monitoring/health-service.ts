// grpc.health.v1.Health reports this node's readiness, for each of its services and for "", which stands for all of them.

import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import {
  Health,
  type HealthCheckResponse,
  HealthCheckResponse_ServingStatus,
} from "../../../gen/grpc/health/v1/health_pb.js";
import type { Clock } from "../../../raft/runtime/ports.js";
import { delay } from "../../../util/delay.js";
import type { LeaderCalls } from "../leader/leader-calls.js";
import { StreamLimit } from "../stream-limit.js";
import type { Readiness } from "./readiness.js";

/** The options of `healthRoutes`. */
export interface HealthRoutesOptions {
  readonly readiness: Readiness;
  readonly calls: LeaderCalls;
  readonly clock: Clock;
  /** The names of the services here, as in `raftnode.v1.KvService`. */
  readonly services: () => Iterable<string>;
  /** The interval at which `Watch` checks the readiness. Default 1,000. */
  readonly intervalMs?: number | undefined;
  /** The maximum number of concurrent watches. Default 1,000. */
  readonly maxWatches?: number | undefined;
}

type Status = Pick<HealthCheckResponse, "status">;

const { SERVING, NOT_SERVING, SERVICE_UNKNOWN } = HealthCheckResponse_ServingStatus;
const DEFAULT_INTERVAL_MS = 1_000;
const DEFAULT_MAX_WATCHES = 1_000;

/** Mounts grpc.health.v1.Health on a Connect router. */
export function healthRoutes(options: HealthRoutesOptions): (router: ConnectRouter) => void {
  const { readiness, calls, maxWatches = DEFAULT_MAX_WATCHES, intervalMs = DEFAULT_INTERVAL_MS } = options;
  const isKnown = (service: string) => service === "" || [...options.services()].includes(service);
  const currentStatus = async (): Promise<Status> => {
    const { ready } = await readiness.check();
    return { status: ready ? SERVING : NOT_SERVING };
  };
  const limit = new StreamLimit(
    maxWatches,
    () => new ConnectError(`${maxWatches} health watches are open on this node`, Code.ResourceExhausted),
  );

  async function* watch(service: string, signal: AbortSignal): AsyncGenerator<Status> {
    let last: HealthCheckResponse_ServingStatus | undefined;
    while (!signal.aborted) {
      const now = isKnown(service) ? await currentStatus() : { status: SERVICE_UNKNOWN };
      if (now.status !== last) yield now;
      last = now.status;
      await delay(options.clock, intervalMs, signal);
    }
  }

  return (router) =>
    router.service(Health, {
      check: async ({ service }) => {
        if (!isKnown(service)) throw new ConnectError(`there is no service ${service} here`, Code.NotFound);
        return currentStatus();
      },
      list: async () => {
        const status = await currentStatus();
        return { statuses: Object.fromEntries(["", ...options.services()].map((name) => [name, status])) };
      },
      watch: ({ service }, context) => calls.stream(context, (signal) => limit.run(watch(service, signal))),
    });
}
