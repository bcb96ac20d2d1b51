// `clusterTransport` for Node.js, over HTTP/2.

import { clientDialer } from "../client-dialer.js";
import { parseEndpoints } from "../endpoints.js";
import { checkSpellingOfOptions, TRANSPORT_OPTIONS } from "../misspelt-options.js";
import { warnOfSwitch } from "../switch-warning.js";
import { FailoverTransport } from "./failover-transport.js";
import type { ClusterTransport, ClusterTransportOptions } from "./options.js";

/**
 * Creates a Connect transport for your own services that prefers the leader and fails over to other nodes. It retries a call if
 * no handler has started, or if the method declares an `idempotency_level`. All attempts carry the same `idempotency-key`.
 * @throws PlacementConfigInvalid, TlsConfigInvalid or TypeError for an invalid option
 */
export function clusterTransport(options: ClusterTransportOptions): ClusterTransport {
  checkSpellingOfOptions(options, TRANSPORT_OPTIONS);
  const endpoints = parseEndpoints(options.endpoints);
  const dialer = clientDialer(options, { unref: true });
  return new FailoverTransport({ endpoints, dialer, isBrowser: false, onSwitch: warnOfSwitch }, options);
}
