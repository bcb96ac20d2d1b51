// Parses the ids of nodes and groups.

export const MAX_ID = 2n ** 64n - 1n;

/** Returns undefined if the text is not a valid id. */
export function parseId(text: string): bigint | undefined {
  const id = /^\d{1,20}$/.test(text) ? BigInt(text) : undefined;
  return id !== undefined && id <= MAX_ID ? id : undefined;
}
