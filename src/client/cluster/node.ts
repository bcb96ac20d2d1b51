// `clusterTransport` and `connectDatabase` for Node.js, over HTTP/2.

import type { TypedMachine } from "../../protocol/typed/machine-types.js";
import { clientDialer } from "../client-dialer.js";
import { type RemoteDatabase, remoteDatabase } from "../database/remote-database.js";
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

/**
 * Creates a client for the commands, queries and changes that the nodes of a database list in their option `expose`. It needs only
 * the machine's type, and connects at the first call. If the schema of a query transforms its argument, also pass the type of
 * `expose`.
 *
 * @example
 * const db = connectDatabase<typeof machine>({ endpoints: ["127.0.0.1:7001"], clusterId: "seats" });
 * await db.commands.book({ seat: 12, name: "Ada" });
 *
 * @throws PlacementConfigInvalid, TlsConfigInvalid or TypeError for an invalid option
 */
export function connectDatabase<M extends TypedMachine, Expose = unknown>(
  options: ClusterTransportOptions,
): RemoteDatabase<M, Expose> {
  return remoteDatabase(clusterTransport(options), options);
}
