// The form in which clients and nodes send an access token.

/** Formats a token for the `authorization` header. */
export function bearer(token: string): string {
  return `Bearer ${token}`;
}

/** Returns a function that gives the current value of the `authorization` header. */
export function authorizationHeader(
  token: string | (() => string | undefined) | undefined,
): () => string | undefined {
  return () => {
    const current = typeof token === "function" ? token() : token;
    // The node explains that an async function is a mistake. Its rejection must not end the process before that.
    if (typeof current === "object") Promise.resolve(current).catch(() => {});
    return current === undefined ? undefined : bearer(current);
  };
}
