// Cross-origin resource sharing for calls. Credentials are never allowed, so browsers send neither cookies nor certificates.

import { HeaderList, type HttpStream } from "../http-stream.js";

/** Returns whether pages of an origin may call a path. */
export type OriginPolicy = (origin: string, path: string) => boolean;

const PREFLIGHT_MAX_AGE_SECONDS = 600;

/** Lets the page that sent a request read the response. Returns true if the request was a preflight, which is then complete. */
export function serveCors(stream: HttpStream): boolean {
  const { origin = "", ":method": method, "access-control-request-headers": requested = "" } = stream.headers;
  const isPreflight = method === "OPTIONS";
  stream.addHeaders(
    Object.entries({
      "access-control-allow-origin": origin,
      vary: "origin",
      ...(isPreflight
        ? {
            "access-control-allow-headers": requested,
            "access-control-max-age": `${PREFLIGHT_MAX_AGE_SECONDS}`,
          }
        : { "access-control-expose-headers": "*" }),
    }),
  );
  if (isPreflight) stream.respond(new HeaderList([], 204), true);
  return isPreflight;
}
