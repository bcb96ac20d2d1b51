// Converts header blocks to request headers in Node's format, and detects the requests that RFC 9113 calls malformed.

import type { IncomingHttpHeaders } from "node:http2";
import { HeaderDecoder } from "./header-decoder.js";
import type { Field } from "./static-table.js";

/** The reason why a request is refused. The connection stays open. */
export type HeaderProblem = "malformed" | "tooLarge";

export type RequestHeaders = Readonly<IncomingHttpHeaders>;

const MAX_KNOWN = 16;
/** Limits the decoded size of a cached block too, since a few bytes can decode to many. */
const MAX_KNOWN_BYTES = 2_048;
const PSEUDO_HEADERS: ReadonlySet<string> = new Set([":method", ":scheme", ":authority", ":path"]);
/** Connection-specific headers, which HTTP/2 forbids. */
const FORBIDDEN: ReadonlySet<string> = new Set([
  "connection",
  "keep-alive",
  "proxy-connection",
  "transfer-encoding",
  "upgrade",
]);
const NAME = /^[!#$%&'*+\-.^_`|~0-9a-z]+$/;
const BAD_VALUE = /[\0\r\n]|^[ \t]|[ \t]$/;

export class RequestHeaderReader {
  readonly #decoder: HeaderDecoder;
  /** Caches decoded blocks until the dynamic table changes. Clients send the same few blocks repeatedly. */
  readonly #known = new Map<string, RequestHeaders>();
  #knownVersion = 0;
  /** Whether the last block changed the table. Such a block must not be cached. */
  #hasChanged = false;

  constructor(maxListBytes: number) {
    this.#decoder = new HeaderDecoder(maxListBytes);
  }

  /** Every block must be passed to `read` or `skip`, in order. @throws ConnectionError */
  read(block: Buffer): RequestHeaders | HeaderProblem {
    const key = block.length <= MAX_KNOWN_BYTES ? block.toString("latin1") : undefined;
    const known = key === undefined ? undefined : this.#known.get(key);
    if (known !== undefined) return known;
    const fields = this.skip(block);
    const headers = fields === undefined ? "tooLarge" : requestHeaders(fields);
    if (fields === undefined || key === undefined || typeof headers === "string") return headers;
    if (this.#known.size === MAX_KNOWN) this.#known.clear();
    if (!this.#hasChanged && lengthOf(fields) <= MAX_KNOWN_BYTES) this.#known.set(key, headers);
    return headers;
  }

  /** Decodes a block only to keep the table in sync, as for trailers. @throws ConnectionError */
  skip(block: Buffer): readonly Field[] | undefined {
    const fields = this.#decoder.decode(block);
    const { tableVersion } = this.#decoder;
    this.#hasChanged = tableVersion !== this.#knownVersion;
    if (this.#hasChanged) this.#known.clear();
    this.#knownVersion = tableVersion;
    return fields;
  }
}

function lengthOf(fields: readonly Field[]): number {
  return fields.reduce((bytes, [name, value]) => bytes + name.length + value.length, 0);
}

function requestHeaders(fields: readonly Field[]): RequestHeaders | "malformed" {
  const headers: IncomingHttpHeaders = Object.create(null);
  let hasPlain = false;
  for (const [name, value] of fields) {
    const isPseudo = name.startsWith(":");
    if (isPseudo && (hasPlain || !PSEUDO_HEADERS.has(name) || headers[name] !== undefined))
      return "malformed";
    if (isPseudo ? BAD_VALUE.test(value) : !isPlainField(name, value)) return "malformed";
    hasPlain ||= !isPseudo;
    add(headers, name, value);
  }
  const isComplete = headers[":method"] && headers[":scheme"] && headers[":path"];
  return isComplete ? Object.freeze(headers) : "malformed";
}

/** Returns whether HTTP/2 allows this field as a regular header. */
export function isPlainField(name: string, value: string): boolean {
  if (!NAME.test(name) || FORBIDDEN.has(name) || BAD_VALUE.test(value)) return false;
  return name !== "te" || value === "trailers";
}

function add(headers: IncomingHttpHeaders, name: string, value: string): void {
  const before = headers[name];
  if (before === undefined) headers[name] = name === "set-cookie" ? [value] : value;
  else if (Array.isArray(before)) before.push(value);
  else headers[name] = `${before}${name === "cookie" ? "; " : ", "}${value}`;
}
