// Fetches a page from a node's --http address, with the client's token and TLS settings.

import { request as requestHttp } from "node:http";
import { request as requestHttps } from "node:https";
import { type ClientTls, clientTls } from "../../rpc/dialing/tls.js";
import { PATIENT_CONNECT } from "../../rpc/sessions/address-race.js";

export interface PageOptions {
  readonly tls: ClientTls | undefined;
  /** The value of the Authorization header. */
  readonly authorization: string | undefined;
  readonly timeoutMs: number;
  /** The maximum size of the response. A larger one is an error. */
  readonly maxBytes: number;
}

export interface Page {
  readonly status: number;
  readonly text: string;
}

/** @throws Error if the network or TLS fails, or the response is too large */
export function getPage(address: string, path: string, options: PageOptions): Promise<Page> {
  const { tls, authorization, timeoutMs, maxBytes } = options;
  const url = `${tls === undefined ? "http" : "https"}://${address}${path}`;
  const common = {
    headers: authorization === undefined ? {} : { authorization },
    signal: AbortSignal.timeout(timeoutMs),
    agent: false,
    ...PATIENT_CONNECT,
  } as const;
  return new Promise((resolve, reject) => {
    const call =
      tls === undefined ? requestHttp(url, common) : requestHttps(url, { ...common, ...clientTls(tls) });
    call.once("error", reject);
    call.once("response", (response) => {
      const parts: Buffer[] = [];
      let bytes = 0;
      response.on("data", (part: Buffer) => {
        bytes += part.length;
        if (bytes <= maxBytes) {
          parts.push(part);
          return;
        }
        // Reject first: the rest of the response may already be buffered, and would end as if it were complete.
        reject(new Error(`the response exceeds ${maxBytes} bytes`));
        call.destroy();
      });
      response.once("error", reject);
      response.once("end", () =>
        resolve({ status: response.statusCode ?? 0, text: Buffer.concat(parts).toString() }),
      );
    });
    call.end();
  });
}
