// Serves static files to browsers. Pages cannot be framed, and load only images from elsewhere, by which the console finds a node that runs.

import { createHash } from "node:crypto";
import { promisify } from "node:util";
import { gzip } from "node:zlib";
import type { NodeHandler, NodeRequest, NodeResponse } from "../../rpc/calls/node-handler.js";
import { describeError } from "../../rpc/transport-errors.js";
import type { Logger } from "../../util/logger.js";

export interface WebFile {
  readonly contentType: string;
  readonly content: Uint8Array;
}

/** A redirect. `location` is relative to the requested path. */
export interface MovedFile {
  readonly location: string;
}

/** Looks up a static file by path, and returns undefined if there is none. The files are served without authentication. */
export type WebFiles = (path: string) => Promise<WebFile> | MovedFile | undefined;

const HEADERS = {
  "content-security-policy":
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src http: https:; connect-src 'self'; " +
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
  "cross-origin-opener-policy": "same-origin",
  "cross-origin-resource-policy": "same-origin",
  "referrer-policy": "no-referrer",
  "x-content-type-options": "nosniff",
  // Browsers must revalidate each time, because a node can be upgraded while a page is open.
  "cache-control": "no-cache",
  vary: "accept-encoding",
};

const compress = promisify(gzip);

interface CachedFile {
  readonly contentType: string;
  readonly content: Uint8Array;
  readonly gzipped: Uint8Array;
  readonly etag: string;
}

/** @param next handles all other paths */
export function webFileHandler(files: WebFiles, next: NodeHandler, logger: Logger): NodeHandler {
  const cache = new Map<string, Promise<CachedFile>>();
  return (request, response) => {
    const path = (request.url ?? "").split("?", 1)[0] ?? "";
    const isRead = request.method === "GET" || request.method === "HEAD";
    const found = isRead && !cache.has(path) ? files(path) : undefined;
    if (found !== undefined && "location" in found) {
      respond(response, 308, { ...HEADERS, location: found.location });
      return;
    }
    const file = isRead ? (cache.get(path) ?? found?.then(toCachedFile)) : undefined;
    if (file === undefined) {
      next(request, response);
      return;
    }
    cache.set(path, file);
    file.then(
      (found) => send(request, response, found),
      (error: unknown) => {
        cache.delete(path);
        logger.warn(
          { path, error: describeError(error), needsAction: true },
          "a file of the console cannot be read: install the package again",
        );
        next(request, response);
      },
    );
  };
}

async function toCachedFile({ contentType, content }: WebFile): Promise<CachedFile> {
  const etag = `"${createHash("sha256").update(content).digest("base64url")}"`;
  return { contentType, content, gzipped: await compress(content), etag };
}

function send(request: NodeRequest, response: NodeResponse, file: CachedFile): void {
  const isKnown = request.headers["if-none-match"] === file.etag;
  const takesGzip = /\bgzip\b/.test(String(request.headers["accept-encoding"]));
  const body = takesGzip ? file.gzipped : file.content;
  const headers = {
    ...HEADERS,
    ...(file.contentType.startsWith("image/") && { "cross-origin-resource-policy": "cross-origin" }),
    etag: file.etag,
    ...(!isKnown && { "content-type": file.contentType, "content-length": body.length }),
    ...(!isKnown && takesGzip && { "content-encoding": "gzip" }),
  };
  respond(response, isKnown ? 304 : 200, headers, isKnown || request.method === "HEAD" ? "" : body);
}

function respond(
  response: NodeResponse,
  status: number,
  headers: Readonly<Record<string, string | number>>,
  body: Uint8Array | string = "",
): void {
  if (response.destroyed || response.headersSent) return;
  // The HTTP/1.1 and HTTP/2 response types declare this method differently.
  if ("stream" in response) response.writeHead(status, headers);
  else response.writeHead(status, headers);
  response.end(body);
}
