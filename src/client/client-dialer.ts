// Creates the dialer of a client, with its token and its certificate.

import { authorizationHeader } from "../protocol/bearer.js";
import { ConnectDialer, type ConnectDialerOptions } from "../protocol/connect-dialer.js";
import { type ConnectionTls, clientTls } from "../rpc/dialing/tls.js";
import type { PlacementClientOptions } from "./options.js";

/** The stream that a client's calls share makes its connection look busy to a server, so the client closes idle ones itself. */
const IDLE_MS = 300_000;

export function clientDialer(
  { tls, token }: Pick<PlacementClientOptions, "tls" | "token">,
  more?: ConnectDialerOptions,
): ConnectDialer {
  return new ConnectDialer({
    ...more,
    idleMs: IDLE_MS,
    tls: tlsForConnections(tls),
    authorization: authorizationHeader(token),
  });
}

export function tlsForConnections(tls: PlacementClientOptions["tls"]): (() => ConnectionTls) | undefined {
  if (typeof tls === "function") return () => clientTls(tls());
  const checked = tls && clientTls(tls);
  return checked && (() => checked);
}
