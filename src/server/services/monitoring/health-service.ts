// grpc.health.v1.Health reports this node's readiness, for each of its services and for "", which stands for all of them.

import { Code, ConnectError, type ConnectRouter, type ServiceImpl } from "@connectrpc/connect";
import { Health, HealthCheckResponse_ServingStatus } from "../../../gen/grpc/health/v1/health_pb.js";
import type { Clock } from "../../../util/clock.js";
import { delay } from "../../../util/delay.js";
import { Bag } from "../../../util/ring-map.js";
import { onAbortOf } from "../../../util/shared-signal.js";
import { Wakeup } from "../../../util/wakeup.js";
import type { LeaderCalls } from "../leader/leader-calls.js";
import { StreamLimit } from "../stream-limit.js";
import type { Readiness, ReadinessReports } from "./readiness.js";

/** The options of `healthRoutes`. */
export interface HealthRoutesOptions {
  readonly readiness: Readiness;
  readonly calls: LeaderCalls;
  readonly clock: Clock;
  /** The names of the services here, as in `raftnode.v1.KvService`. */
  readonly services: () => Iterable<string>;
  /** The interval at which `Watch` checks the readiness, once for all watches. Default 1,000. */
  readonly intervalMs?: number | undefined;
  /** The maximum number of concurrent watches. Default 10,000. */
  readonly maxWatches?: number | undefined;
}

export interface HealthService extends ServiceImpl<typeof Health> {
  /** Yields the responses of a watch, and counts it. Ends when `signal` aborts, or at the first check that finds `isOutdated`. */
  follow(service: string, signal: AbortSignal, isOutdated: () => boolean): AsyncIterable<HealthReport>;
}

export interface HealthReport {
  readonly status: HealthCheckResponse_ServingStatus;
}

interface HealthServiceOptions extends Omit<HealthRoutesOptions, "readiness" | "calls"> {
  readonly readiness: ReadinessReports;
  readonly calls: Pick<LeaderCalls, "stream">;
}

const { SERVING, NOT_SERVING, SERVICE_UNKNOWN } = HealthCheckResponse_ServingStatus;
const DEFAULT_INTERVAL_MS = 1_000;
export const DEFAULT_MAX_WATCHES = 10_000;

/** Mounts grpc.health.v1.Health on a Connect router. */
export function healthRoutes(options: HealthRoutesOptions): (router: ConnectRouter) => void {
  const service = healthService(options);
  return (router) => router.service(Health, service);
}

export function healthService(options: HealthServiceOptions): HealthService {
  const { readiness, calls, maxWatches = DEFAULT_MAX_WATCHES, intervalMs = DEFAULT_INTERVAL_MS } = options;
  const isKnown = (service: string) => service === "" || [...options.services()].includes(service);
  const isReady = async (): Promise<boolean> => (await readiness.check()).ready;
  const statusOf = (ready: boolean) => (ready ? SERVING : NOT_SERVING);
  const poller = new ReadinessPoller(() => isReady().catch(() => false), options.clock, intervalMs);
  const limit = new StreamLimit(
    maxWatches,
    () => new ConnectError(`${maxWatches} health watches are open on this node`, Code.ResourceExhausted),
  );

  async function* watch(
    service: string,
    signal: AbortSignal,
    isOutdated: () => boolean,
  ): AsyncGenerator<HealthReport> {
    const describe = (ready: boolean): HealthReport["status"] | "outdated" => {
      if (isOutdated()) return "outdated";
      return isKnown(service) ? statusOf(ready) : SERVICE_UNKNOWN;
    };
    for await (const status of poller.follow(describe, signal)) {
      if (status === "outdated") return;
      yield { status };
    }
  }
  const follow: HealthService["follow"] = (...args) => limit.run(watch(...args));

  return {
    check: async ({ service }) => {
      if (!isKnown(service)) throw new ConnectError(`there is no service ${service} here`, Code.NotFound);
      return { status: statusOf(await isReady()) };
    },
    list: async () => {
      const status = statusOf(await isReady());
      return { statuses: Object.fromEntries(["", ...options.services()].map((name) => [name, { status }])) };
    },
    watch: ({ service }, context) => calls.stream(context, (signal) => follow(service, signal, () => false)),
    follow,
  };
}

/** Checks a node's readiness on one timer for any number of followers. The timer runs only while there are any. */
class ReadinessPoller {
  readonly #followers = new Bag<() => void>();
  #polling: AbortController | undefined;
  /** Undefined until the first check has finished. */
  #isReady: boolean | undefined;

  /** @param check must not reject */
  constructor(
    private readonly check: () => Promise<boolean>,
    private readonly clock: Clock,
    private readonly intervalMs: number,
  ) {}

  /** Yields the value that `describe` returns for the current readiness, and then each change of it, until `signal` aborts. */
  async *follow<T>(describe: (isReady: boolean) => T, signal: AbortSignal): AsyncGenerator<T> {
    const wakeup = new Wakeup();
    let last: T | undefined;
    const current = (): T | undefined => (this.#isReady === undefined ? undefined : describe(this.#isReady));
    const remove = this.#followers.add(() => {
      if (current() !== last) wakeup.wake();
    });
    const leave = (): void => {
      if (remove() && this.#followers.size === 0) this.#stop();
      wakeup.wake();
    };
    // A cancelled stream may be suspended at a `yield`, and never reach `finally`.
    const unlink = onAbortOf(signal, leave);
    if (this.#polling === undefined) void this.#poll();
    try {
      while (!signal.aborted) {
        const next = current();
        if (next === undefined || next === last) await wakeup.wait();
        else {
          last = next;
          yield next;
        }
      }
    } finally {
      unlink();
      leave();
    }
  }

  async #poll(): Promise<void> {
    this.#polling = new AbortController();
    const { signal } = this.#polling;
    while (!signal.aborted) {
      const isReady = await this.check();
      if (signal.aborted) return;
      this.#isReady = isReady;
      for (const notify of this.#followers.values()) notify();
      await delay(this.clock, this.intervalMs, signal);
    }
  }

  #stop(): void {
    this.#polling?.abort();
    this.#polling = undefined;
    this.#isReady = undefined;
  }
}
