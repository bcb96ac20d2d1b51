// Protects against cross-site request forgery: a request from a page of another site must not be authorized only because the
// browser runs on a node's machine or has a certificate.

import type { IncomingMessage } from "node:http";

const SAFE_METHODS: readonly (string | undefined)[] = ["GET", "HEAD", "OPTIONS"];

/** Returns whether a page of another site sent this request without a token. */
export function isCrossSiteWrite({ method, headers }: Pick<IncomingMessage, "method" | "headers">): boolean {
  const token = headers.authorization ?? headers["token"];
  if (SAFE_METHODS.includes(method) || token !== undefined) return false;
  // Browsers send `sec-fetch-site` only to trusted origins. Otherwise, `origin` must match `host`.
  const site = headers["sec-fetch-site"];
  if (site !== undefined) return site !== "same-origin" && site !== "none";
  const { origin } = headers;
  return origin !== undefined && hostOf(origin) !== headers.host;
}

function hostOf(origin: string): string | undefined {
  return URL.canParse(origin) ? new URL(origin).host : undefined;
}
