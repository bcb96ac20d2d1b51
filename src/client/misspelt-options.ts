// Warns of a client's option that looks misspelt. An ignored `clusterID` would let the client write to any cluster. Other unknown
// names are accepted in silence, because programs pass their whole configuration.

import { closestWord } from "../util/suggestion.js";
import { warnOnce } from "./warn-once.js";

const COMMON_OPTIONS = ["endpoints", "clusterId", "deadlineMs", "tls", "token", "group"];
export const CLIENT_OPTIONS = [...COMMON_OPTIONS, "retryUnknown", "dialer", "random"];
export const TRANSPORT_OPTIONS = [...COMMON_OPTIONS, "interceptors"];

export function warnOfMisspeltOptions(
  options: object,
  names: readonly string[],
  warn?: (message: string) => void,
): void {
  for (const given of Object.keys(options)) {
    if (names.includes(given)) continue;
    const meant = names.find((name) => closestWord(given.toLowerCase(), [name.toLowerCase()]) !== undefined);
    if (meant === undefined || Reflect.get(options, meant) !== undefined) continue;
    warnOnce(`a client has no option ${given}, and ignores it: did you mean ${meant}?`, warn);
  }
}
