// Requests that are not calls, such as probes and the console, go to a handler with the interface of `node:http`.

import type { IncomingMessage, ServerResponse } from "node:http";
import type { NodeRequest } from "../calls/node-handler.js";
import type { Pipeline } from "../calls/pipeline.js";
import { type Connection, connectionOf } from "../connection.js";
import { describeError } from "../transport-errors.js";

/** Never throws. */
export function servePage(request: IncomingMessage, response: ServerResponse, pipeline: Pipeline): void {
  const { fallback, logger } = pipeline;
  try {
    if (fallback === undefined) sendText(response, 404, "no such path");
    else fallback(request, response);
  } catch (error) {
    logger.debug({ error: describeError(error) }, "refused a malformed request");
    if (!response.headersSent) sendText(response, 400, "malformed request");
  }
}

/** Returns the connection of a request, for handlers that authorize by it. */
export function connectionOfRequest(request: NodeRequest): Connection {
  const owner = "stream" in request ? (request.stream.session ?? request.stream) : request.socket;
  return connectionOf(owner, () => request.socket);
}

function sendText(response: ServerResponse, status: number, text: string): void {
  response.writeHead(status, { "content-type": "text/plain; charset=utf-8" });
  response.end(`${text}\n`);
}
