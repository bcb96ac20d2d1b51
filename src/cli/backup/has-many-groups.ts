// Determines whether `snapshot save` must save a whole cluster or only group 0.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { RaftHostService } from "../../gen/service_pb.js";
import type { ClientOptions } from "../arguments.js";
import { withDialer } from "../client-session.js";
import { queryHost } from "../groups/query-host.js";

/** Returns undefined if no endpoint responds. */
export async function hasManyGroups(options: ClientOptions, stop: AbortSignal): Promise<boolean | undefined> {
  if ((await queryHost(options, "unhealthy")) !== undefined) return true;
  // That query has a short deadline, and does not distinguish a timeout from a node with only group 0.
  return withDialer(options, (dialer) => {
    const done = new AbortController();
    const call = { timeoutMs: options.deadlineMs, signal: AbortSignal.any([stop, done.signal]) };
    const query = async (endpoint: string): Promise<boolean> => {
      const client = createClient(RaftHostService, dialer.dial(endpoint));
      try {
        return (await client.groups({ fromId: 1n, limit: 1, allProcesses: true }, call)).groups.length > 0;
      } catch (error) {
        if (ConnectError.from(error).code === Code.Unimplemented) return false;
        throw error;
      }
    };
    return Promise.any(options.endpoints.map(query))
      .catch(() => undefined)
      .finally(() => done.abort());
  });
}
