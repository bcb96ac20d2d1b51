// Refuses the parts of a write that would otherwise be ignored, so that it overwrites or deletes more than was meant. Other unknown
// names are accepted, because programs add labels of their own, and share one object of options between calls.

import { invalidArgument } from "../../client/error.js";
import { shown } from "../../util/shown.js";
import { closestWord } from "../../util/suggestion.js";
import type { KeySelection } from "./key-space.js";
import type { Txn } from "./kv.js";

const CONDITIONS = ["ifModRevision", "ifUnchangedSince"] as const;
const LOOKS_LIKE_CONDITION = /^if[A-Z_]/;
const LISTS = ["compare", "success", "failure"];

/** @param known the condition that this kind of write has. @throws PlacementError `invalidArgument` */
export function requireConditions(options: object | undefined, known?: (typeof CONDITIONS)[number]): void {
  if (options === undefined) return;
  if (known !== undefined && typeof options !== "object")
    throw invalidArgument(`the options must be an object, as in { ${known} }, but are ${shown(options)}`);
  if (known !== undefined && isUndefinedIn(options, known))
    throw invalidArgument(
      `${known} is undefined: pass a revision, such as 0n for a missing key, or leave it out to write in any case`,
    );
  for (const name in options) {
    if (name === known || Reflect.get(options, name) === undefined || !isCondition(name)) continue;
    const advice =
      known === undefined ? "a transaction has its conditions in compare" : `it has only ${known}`;
    throw invalidArgument(`this write has no condition ${name}: ${advice}`);
  }
}

/** @throws PlacementError `invalidArgument` */
export function requireBounds(keys: KeySelection): void {
  if ("key" in keys || "prefix" in keys) return;
  const name = ["start", "end"].find((bound) => isUndefinedIn(keys, bound));
  if (name !== undefined)
    throw invalidArgument(`${name} is undefined, which excludes no key: leave it out if you mean that`);
}

/** @throws PlacementError `invalidArgument` */
export function requireWholeTxn(txn: Txn, options: object | undefined): void {
  if (isUndefinedIn(txn, "compare"))
    throw invalidArgument("compare is undefined: pass [], or leave it out, to write in any case");
  for (const [name, value] of Object.entries(txn)) {
    if (!LISTS.includes(name) && holdsComparisonsOrSteps(value))
      throw invalidArgument(`a transaction has compare, success and failure, but no ${name}`);
  }
  const steps = [...(txn.success ?? []), ...(txn.failure ?? [])];
  for (const part of [txn, options, ...steps]) requireConditions(part);
  for (const step of steps) if (step.kind === "deleteRange") requireBounds(step.keys);
}

function isUndefinedIn(object: object, name: string): boolean {
  return name in Object(object) && Reflect.get(object, name) === undefined;
}

function isCondition(name: string): boolean {
  // Short names are far from both, and this runs for every write.
  const mayBeMisspelt = name.length > 10 && closestWord(name, CONDITIONS) !== undefined;
  return mayBeMisspelt || LOOKS_LIKE_CONDITION.test(name);
}

/** A list of other things, such as the program's own tags, is no slip. */
function holdsComparisonsOrSteps(value: unknown): boolean {
  return Array.isArray(value) && value.some((item) => "key" in Object(item) || "kind" in Object(item));
}
