// The header by which a call selects one of several sets of routes.

/** Names the group of a call, in decimal. Without it, the call is for group 0. */
export const GROUP_HEADER = "raft-group";

/** Parses a decimal id below 2^64. Returns undefined for anything else. */
export function parseGroupId(text: string): bigint | undefined {
  if (!/^(0|[1-9][0-9]{0,19})$/.test(text)) return undefined;
  const id = BigInt(text);
  return id < 2n ** 64n ? id : undefined;
}
