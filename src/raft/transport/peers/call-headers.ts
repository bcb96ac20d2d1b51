// The headers of every call to a peer: this node's identity and its credentials.

import type { NodeId } from "../../core/types.js";
import { IDENTITY_HEADER, identityHeaders, type PeerIdentity, TO_HEADER } from "../headers.js";

export interface CallHeadersOptions extends PeerIdentity {
  /** Both are called for every envelope and call. */
  readonly authorization?: (() => string | undefined) | undefined;
  readonly identityHeader?: (() => string) | undefined;
}

export class CallHeaders {
  readonly #options: CallHeadersOptions;
  #headers: Readonly<Record<string, string>>;

  constructor(options: CallHeadersOptions, to: NodeId) {
    this.#options = options;
    this.#headers = { ...identityHeaders(options), [TO_HEADER]: to.toString() };
  }

  /** Returns the same object while the headers are unchanged, so that a stream can stay open. */
  readonly now = (): Readonly<Record<string, string>> => {
    const identity = this.#options.identityHeader?.();
    if (identity !== undefined && identity !== this.#headers[IDENTITY_HEADER]) {
      this.#headers = { ...this.#headers, [IDENTITY_HEADER]: identity };
    }
    const authorization = this.#options.authorization?.();
    if (authorization !== this.#headers["authorization"]) {
      const { authorization: _, ...others } = this.#headers;
      this.#headers = authorization === undefined ? others : { ...others, authorization };
    }
    return this.#headers;
  };
}
