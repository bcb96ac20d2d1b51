// Finds a client's option that looks misspelt. Other unknown names are accepted in silence, because programs pass their whole
// configuration.

import { closestWord } from "../util/suggestion.js";
import { lettersOf } from "../util/unknown-option.js";
import { warnOnce } from "./warn-once.js";

const COMMON_OPTIONS = ["endpoints", "clusterId", "deadlineMs", "tls", "token", "group"];
/** If one of these were ignored, calls would reach another cluster or group. */
const DESTINATION_OPTIONS = ["clusterId", "group"];
export const CLIENT_OPTIONS = [...COMMON_OPTIONS, "retryUnknown", "dialer", "random"];
export const TRANSPORT_OPTIONS = [...COMMON_OPTIONS, "interceptors"];

/** @throws TypeError if the misspelt option says where calls go. Any other causes a warning. */
export function checkSpellingOfOptions(
  options: object,
  names: readonly string[],
  warn?: (message: string) => void,
): void {
  for (const given of Object.keys(options)) {
    if (names.includes(given)) continue;
    const letters = lettersOf(given);
    const meant = names.find((name) => closestWord(letters, [name.toLowerCase()]) !== undefined);
    if (meant === undefined || Reflect.get(options, meant) !== undefined) continue;
    if (DESTINATION_OPTIONS.includes(meant))
      throw new TypeError(`a client has no option ${given}: rename it to ${meant}, or pass ${meant} too`);
    warnOnce(`a client has no option ${given}, and ignores it: did you mean ${meant}?`, warn);
  }
}
