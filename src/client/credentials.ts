// The token and the certificate of a client.

import { bearer } from "../services/access/access-tokens.js";
import { clientTls } from "./connections/tls.js";
import type { PlacementClientOptions } from "./options.js";

/** Returns a function that gives the current value of the `authorization` header. */
export function authorizationHeader(token: PlacementClientOptions["token"]): () => string | undefined {
  return () => {
    const current = typeof token === "function" ? token() : token;
    return current === undefined ? undefined : bearer(current);
  };
}

export function tlsForConnections(tls: PlacementClientOptions["tls"]) {
  if (typeof tls === "function") return () => clientTls(tls());
  const checked = tls && clientTls(tls);
  return checked && (() => checked);
}
