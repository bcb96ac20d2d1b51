// `connectDatabase` for Node.js.

import { clusterTransport } from "../../client/cluster/node-transport.js";
import type { ClusterTransportOptions } from "../../client/cluster/options.js";
import type { TypedMachine } from "../protocol/typed/machine-types.js";
import { type RemoteDatabase, remoteDatabase } from "./remote-database.js";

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
