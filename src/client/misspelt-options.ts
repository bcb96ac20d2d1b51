// Warns of a client's option that looks misspelt. An ignored `clusterID` would let the client write to any cluster. Other unknown
// names are accepted in silence, because programs pass their whole configuration.

import { closestWord } from "../util/suggestion.js";

const COMMON_OPTIONS = ["endpoints", "clusterId", "deadlineMs", "tls", "token", "group"];
export const CLIENT_OPTIONS = [...COMMON_OPTIONS, "retryUnknown", "dialer", "random"];
export const TRANSPORT_OPTIONS = [...COMMON_OPTIONS, "interceptors"];

const MAX_WARNINGS = 100;
/** A program may create a client for each request. */
const warned = new Set<string>();

export function warnOfMisspeltOptions(
  options: object,
  names: readonly string[],
  warn: (message: string) => void = emitWarning,
): void {
  for (const given of Object.keys(options)) {
    if (names.includes(given)) continue;
    const meant = names.find((name) => closestWord(given.toLowerCase(), [name.toLowerCase()]) !== undefined);
    if (meant === undefined || Reflect.get(options, meant) !== undefined) continue;
    const message = `a client has no option ${given}, and ignores it: did you mean ${meant}?`;
    if (warned.has(message) || warned.size >= MAX_WARNINGS) continue;
    warned.add(message);
    warn(message);
  }
}

function emitWarning(message: string): void {
  process.emitWarning(message, "RaftNodeWarning");
}
