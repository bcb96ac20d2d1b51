// Checks the options of a view's calls, which JavaScript can set to anything.

import { invalid } from "../../../raft/runtime/errors.js";
import { checkedSignal } from "../../../util/shared-signal.js";
import { shown } from "../../../util/shown.js";
import { requireKnownOptions } from "../../../util/unknown-option.js";
import { isObject } from "../values/object-kinds.js";
import type { ViewOptions } from "./view-types.js";

/** @param names the options that the call has. Without them, others are ignored, as in a query. @throws RaftNodeError `invalidArgument` */
export function checkedOptions(options: ViewOptions, names?: readonly (keyof ViewOptions)[]): ViewOptions {
  if (!isObject(options)) throw invalid(`the options of a view must be an object, but are ${shown(options)}`);
  if (names !== undefined)
    requireKnownOptions(options, { names, owner: "a view", checksInherited: true }, invalid);
  const { signal, deadlineMs, maxBytes } = options;
  for (const [name, value = 1] of Object.entries({ deadlineMs, maxBytes })) {
    if (typeof value !== "number" || !(value > 0))
      throw invalid(`${name} must be a number greater than 0, got ${shown(value)}`);
  }
  return { signal: checkedSignal(signal, invalid), deadlineMs, maxBytes };
}
