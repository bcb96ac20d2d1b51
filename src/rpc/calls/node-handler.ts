// The request handler of Node.js, for both HTTP versions.

import type { IncomingMessage, ServerResponse } from "node:http";
import type { Http2ServerRequest, Http2ServerResponse } from "node:http2";

export type NodeRequest = IncomingMessage | Http2ServerRequest;

export type NodeResponse = ServerResponse | Http2ServerResponse;

export type NodeHandler = (request: NodeRequest, response: NodeResponse) => void;
