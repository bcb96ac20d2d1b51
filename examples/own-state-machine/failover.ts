// A stock Connect client for each node, and retries across them. A caller needs nothing of raft-node.

import { setTimeout as sleep } from "node:timers/promises";
import { type Client, Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { PlacementService } from "./gen/placement_pb.js";

export type PlacementClient = Client<typeof PlacementService>;
/** Repeats `attempt` until a node responds. If it gives up, the outcome is unknown: try later with the same request id. */
export type Call = <T>(attempt: (client: PlacementClient) => Promise<T>) => Promise<T>;

const ATTEMPT_MS = 3_000;
const PAUSE_MS = 100;
/** These codes are the service's verdict, which another node would repeat. A request that cannot be sent at all is retried in vain. */
const FINAL_CODES = [Code.InvalidArgument, Code.NotFound, Code.AlreadyExists];

export function connect(addresses: readonly string[], deadlineMs = 60_000): Call {
  let clients = addresses.map(clientOf);
  if (clients.length === 0) throw new RangeError("pass the address of at least one node");
  return async (attempt) => {
    const endMs = performance.now() + deadlineMs;
    for (;;) {
      for (const client of clients) {
        try {
          return await attempt(client);
        } catch (error) {
          const isRetryable = error instanceof ConnectError && !FINAL_CODES.includes(error.code);
          if (!isRetryable || performance.now() > endMs) throw error;
          // Later calls try this node last, so that they do not wait for it again.
          clients = [...clients.filter((other) => other !== client), client];
        }
      }
      await sleep(PAUSE_MS);
    }
  };
}

export function clientOf(address: string): PlacementClient {
  const baseUrl = `http://${address}`;
  const transport = createConnectTransport({ baseUrl, httpVersion: "2", defaultTimeoutMs: ATTEMPT_MS });
  return createClient(PlacementService, transport);
}
