// Serves the operator pages and probes on both listeners, next to the Connect routes.

import type { ServiceError } from "../../raft/routing/errors.js";
import type { NodeHandler, NodeRequest, NodeResponse } from "../../rpc/calls/node-handler.js";
import type { Logger } from "../../util/logger.js";
import {
  OPERATOR_PATHS,
  type OperatorPagesOptions,
  operatorPage,
  type Page,
} from "../services/monitoring/operator-pages.js";
import type { Readiness } from "../services/monitoring/readiness.js";

export interface OperatorHandlerOptions extends OperatorPagesOptions {
  readonly logger: Logger;
  /** Returns the rejection, or undefined if the page may be shown. It is not called for probes. */
  readonly authorize: (path: string, request: NodeRequest) => ServiceError | undefined;
  /** Whether the visitor may see keys of rows and texts of exceptions. Default: none may. */
  readonly showsData?: ((request: NodeRequest) => boolean) | undefined;
  /** Additional pages that need no authentication. */
  readonly probes?: BoundProbes | undefined;
}

type BoundProbes = ReadonlyMap<string, (query: URLSearchParams) => Promise<Page>>;

/** Your own probe pages, by path. They are served without authentication. */
export type ProbePages = ReadonlyMap<string, (readiness: Readiness, query: URLSearchParams) => Promise<Page>>;

/** Binds probe pages to a node's readiness. */
export function pagesOf(probes: ProbePages, readiness: Readiness): BoundProbes {
  return new Map([...probes].map(([path, page]) => [path, (query) => page(readiness, query)]));
}

/** These need no authentication: probes have no token, and only learn whether the node is healthy. */
const PROBES: readonly string[] = ["/livez", "/readyz"];

/** Returns the handler for requests that match no route. It responds with a page or 404, and never throws. */
export function operatorHandler({
  logger,
  authorize,
  showsData,
  probes,
  ...options
}: OperatorHandlerOptions): NodeHandler {
  return (request, response) => {
    const isHead = request.method === "HEAD";
    const path = pathOf(request);
    const probe = probes?.get(path);
    if (!isHead && request.method !== "GET" && probe === undefined && !OPERATOR_PATHS.includes(path)) {
      // RPC clients interpret 404 as an unknown service.
      send(response, 404, "text/plain; charset=utf-8", NO_SUCH_PATH, isHead);
      return;
    }
    if (!isHead && request.method !== "GET") {
      send(response, 405, "text/plain; charset=utf-8", "only GET and HEAD are served here\n", isHead, {
        allow: "GET, HEAD",
      });
      return;
    }
    const isOpen = probe !== undefined || PROBES.includes(path);
    const refusal = isOpen ? undefined : authorize(path, request);
    if (refusal !== undefined) {
      const isUnknown = refusal.reason === "unauthenticated";
      const challenge = isUnknown ? { "www-authenticate": "Bearer" } : undefined;
      const status = isUnknown ? 401 : 403;
      send(response, status, "text/plain; charset=utf-8", `${refusal.message}\n`, isHead, challenge);
      return;
    }
    (
      probe?.(queryOf(request)) ?? operatorPage(options, request.url ?? "", !isOpen && showsData?.(request))
    ).then(
      (page) => {
        if (page === undefined) send(response, 404, "text/plain; charset=utf-8", NO_SUCH_PATH, isHead);
        else send(response, page.status, page.contentType, page.body, isHead);
      },
      (error: unknown) => {
        logger.error({ error }, "a status or metrics page failed");
        send(
          response,
          500,
          "text/plain; charset=utf-8",
          "internal error: see the node's log for details\n",
          isHead,
        );
      },
    );
  };
}

/** Restricts a handler to the probes. @param otherProbes the paths of the application's own probes */
export function probesOnly(pages: NodeHandler, otherProbes: Iterable<string> = []): NodeHandler {
  const paths = [...new Set([...PROBES, ...otherProbes])];
  const notFound = `this address serves only ${paths.join(", ")}\n`;
  return (request, response) => {
    if (paths.includes(pathOf(request))) pages(request, response);
    else send(response, 404, "text/plain; charset=utf-8", notFound, request.method === "HEAD");
  };
}

function pathOf({ url = "" }: NodeRequest): string {
  return url.split("?", 1)[0] ?? "";
}

function queryOf({ url = "" }: NodeRequest): URLSearchParams {
  return new URLSearchParams(url.split("?", 2)[1]);
}

const NO_SUCH_PATH = "no such path; available are /livez, /readyz, /status and /metrics, and the services\n";

function send(
  response: NodeResponse,
  status: number,
  contentType: string,
  body: string,
  isHead: boolean,
  more: Readonly<Record<string, string>> = {},
): void {
  if (response.destroyed || response.headersSent) return;
  const headers = {
    "content-type": contentType,
    "content-length": Buffer.byteLength(body),
    "cache-control": "no-store",
    ...more,
  };
  // The HTTP/1.1 and HTTP/2 response types declare this method differently.
  if ("stream" in response) response.writeHead(status, headers);
  else response.writeHead(status, headers);
  response.end(isHead ? "" : body);
}
