// Notes which headers `expose.authorize` reads. Only those can tell it who is calling, and proxies add others to each attempt.

import { EXPECTED_CLUSTER_HEADER } from "../../../rpc/wire/headers.js";

/** They differ between the attempts of one call, and do not identify a caller. */
const HEADERS_OF_ATTEMPT = new Set([
  "connect-timeout-ms",
  "grpc-timeout",
  "content-length",
  "traceparent",
  "x-request-id",
  "x-amzn-trace-id",
  EXPECTED_CLUSTER_HEADER,
]);

const READS_OF_ONE = ["get", "has"] as const;
const READS_OF_ALL = ["entries", "forEach", "values", Symbol.iterator] as const;

export class SeenHeaders {
  /** The program's own server may have read the credentials for the hook. */
  readonly #names = new Set(["authorization", "cookie"]);
  #hasSeenAll = false;

  constructor(private readonly received: Headers) {}

  /** Returns the headers for the hook. A proxy would not do, because `console.log` throws on one. */
  watchedCopy(): Headers {
    const copy = new Headers(this.received);
    for (const key of READS_OF_ONE) watch(copy, key, (name) => this.#names.add(String(name).toLowerCase()));
    for (const key of READS_OF_ALL) watch(copy, key, this.#noteAll);
    return copy;
  }

  /** Returns one line for each header that may identify the caller. */
  text(): string {
    let text = "";
    for (const [name, value] of this.received) {
      const isSeen = this.#hasSeenAll || this.#names.has(name);
      if (isSeen && !HEADERS_OF_ATTEMPT.has(name)) text += `\n${name}:${value}`;
    }
    return text;
  }

  readonly #noteAll = (): void => {
    this.#hasSeenAll = true;
  };
}

function watch(
  headers: Headers,
  key: (typeof READS_OF_ONE | typeof READS_OF_ALL)[number],
  onCall: (first: unknown) => void,
): void {
  const method = headers[key];
  const value = (...args: unknown[]): unknown => {
    onCall(args[0]);
    return Reflect.apply(method, headers, args);
  };
  Object.defineProperty(headers, key, { value, writable: true, configurable: true });
}
