// The form in which clients and nodes send an access token.

/** Formats a token for the `authorization` header. */
export function bearer(token: string): string {
  return `Bearer ${token}`;
}
