// Clients and dialers that are closed when their test ends.

import { onTestFinished } from "vitest";
import { ConnectDialer } from "../../src/protocol/connect-dialer.js";
import { PlacementClient, type PlacementClientOptions } from "../../src/store/client/client.js";

/** The default deadline is long enough for a busy machine. */
export function clientOf(
  endpoints: PlacementClientOptions["endpoints"],
  options: Partial<PlacementClientOptions> = {},
): PlacementClient {
  const client = new PlacementClient({ endpoints, deadlineMs: 20_000, ...options });
  onTestFinished(() => client.close());
  return client;
}

export function dialerOf(options?: ConstructorParameters<typeof ConnectDialer>[0]): ConnectDialer {
  const dialer = new ConnectDialer(options);
  onTestFinished(() => dialer.close());
  return dialer;
}
