// The options and the result of `clusterTransport`, which are the same in Node.js and in browsers.

import type { DescMessage, DescMethodUnary, MessageInitShape } from "@bufbuild/protobuf";
import type { Interceptor, Transport, UnaryResponse } from "@connectrpc/connect";
import type { GroupId } from "../../raft/core/types.js";
import type { StartedCall } from "../failover.js";
import type { PlacementClientOptions } from "../options.js";
import type { NodeAffinity } from "./node-affinity.js";

/** Options of `clusterTransport`. In a browser, `endpoints` lists the URLs of all nodes, and the browser handles TLS. */
export interface ClusterTransportOptions
  extends Pick<PlacementClientOptions, "endpoints" | "clusterId" | "tls" | "token"> {
  /** The group that serves the calls. Default 0. */
  readonly group?: GroupId | number | undefined;
  /** The deadline of a unary call that sets no `timeoutMs`, and how long a stream looks for a node. Default 10,000. */
  readonly deadlineMs?: number | undefined;
  /** Connect's interceptors. They run once for each call, however many attempts it takes, and within its deadline. */
  readonly interceptors?: Interceptor[] | undefined;
}

/** A Connect transport to a whole cluster. */
export interface ClusterTransport extends Transport, Disposable {
  /** Cancels the calls in flight and closes the connections. An idle transport does not keep the process alive. */
  close(): void;
  /** @internal Like `unary`, but cheaper, for a request that nobody changes and that needs no idempotency key in a header. */
  call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    limits: StartedCall & { readonly affinity?: NodeAffinity },
  ): Promise<UnaryResponse<I, O>>;
}
