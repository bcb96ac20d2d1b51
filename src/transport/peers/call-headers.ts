// The headers of every call to a peer: this node's identity and its credentials.

import { IDENTITY_HEADER, identityHeaders, type PeerIdentity } from "../headers.js";

export interface CallHeadersOptions extends PeerIdentity {
  /** Both are called for every call. */
  readonly authorization?: (() => string | undefined) | undefined;
  readonly identityHeader?: (() => string) | undefined;
}

export class CallHeaders {
  readonly #options: CallHeadersOptions;
  #headers: Readonly<Record<string, string>>;

  constructor(options: CallHeadersOptions) {
    this.#options = options;
    this.#headers = identityHeaders(options);
  }

  /** Returns the same object while the headers are unchanged, so that a stream need not send them again. */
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
