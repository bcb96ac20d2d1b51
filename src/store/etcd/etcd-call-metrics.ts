// Counts the calls of etcd's API under the names and labels of etcd's gRPC metrics.

import type { DescMethod, DescService } from "@bufbuild/protobuf";
import { Code, type HandlerContext } from "@connectrpc/connect";
import type { CallObserver } from "../../rpc/calls/route-table.js";
import { isForwarded } from "../../server/services/leader/forwarding.js";
import type { PrometheusText } from "../../server/services/monitoring/prometheus-text.js";
import { Histogram } from "../../util/histogram.js";

/** The default buckets of Prometheus, which etcd uses for calls. */
const BOUNDS_MS = [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];
/** The names of gRPC's status codes, by number. */
const CODES = Array.from({ length: Code.Unauthenticated + 1 }, (_, code) => Code[code] ?? "OK");
const TYPES: Readonly<Record<DescMethod["methodKind"], string>> = {
  unary: "unary",
  server_streaming: "server_stream",
  client_streaming: "client_stream",
  bidi_streaming: "bidi_stream",
};

interface MethodCounts {
  started: number;
  received: number;
  sent: number;
  readonly handled: number[];
  readonly duration: Histogram;
}

export class EtcdCallMetrics {
  readonly #methods = new Map<DescMethod, MethodCounts>();
  #receivedBytes = 0;
  #sentBytes = 0;

  /** Every method and code starts at 0, as in etcd, because `rate()` would miss the first value of a new series. */
  constructor(services: readonly DescService[]) {
    for (const method of services.flatMap(({ methods }) => methods)) {
      const handled = CODES.map(() => 0);
      this.#methods.set(method, {
        started: 0,
        received: 0,
        sent: 0,
        handled,
        duration: new Histogram(BOUNDS_MS),
      });
    }
  }

  /** A call that a follower forwards is counted only there. */
  readonly observe = (context: HandlerContext): CallObserver | undefined => {
    const counts = this.#methods.get(context.method);
    if (counts === undefined || isForwarded(context)) return undefined;
    const startedMs = performance.now();
    counts.started += 1;
    return {
      received: (bytes) => {
        counts.received += 1;
        this.#receivedBytes += bytes;
      },
      sent: (bytes) => {
        counts.sent += 1;
        this.#sentBytes += bytes;
      },
      ended: (error) => {
        const code = error?.code ?? 0;
        counts.handled[code] = (counts.handled[code] ?? 0) + 1;
        counts.duration.record(performance.now() - startedMs);
      },
    };
  };

  write(page: PrometheusText): void {
    const network = page.withPrefix("etcd_network_client_grpc_");
    network.counter("received_bytes_total", "Bytes of requests from clients.", this.#receivedBytes);
    network.counter("sent_bytes_total", "Bytes of responses to clients.", this.#sentBytes);
    const text = page.withPrefix("grpc_server_");
    for (const [{ name, parent, methodKind }, counts] of this.#methods) {
      const labels = { grpc_method: name, grpc_service: parent.typeName, grpc_type: TYPES[methodKind] };
      text.counter("started_total", "Calls that have started.", counts.started, labels);
      text.counter("msg_received_total", "Request messages.", counts.received, labels);
      text.counter("msg_sent_total", "Response messages.", counts.sent, labels);
      for (const [code, grpc_code] of CODES.entries()) {
        text.counter("handled_total", "Calls that have ended.", counts.handled[code] ?? 0, {
          grpc_code,
          ...labels,
        });
      }
      if (counts.started > 0)
        text.histogram("handling_seconds", "Duration of calls.", counts.duration.view(), labels);
    }
  }
}
