// Keeps a leader from running a command without a field that only the sender's release declares. Callers often pass fields that no
// release declares, such as a whole row, so the request lists those in its field `undeclared`. The leader may drop only them.

import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { parseJson } from "../../../util/json.js";
import { abridged } from "../../../util/shown.js";
import { MAX_MESSAGE_LENGTH } from "../../errors.js";
import { type FieldPaths, NO_FIELDS } from "../../input/undeclared-fields.js";
import { contentsOf, type Fields, isObject } from "../../protocol/values/object-kinds.js";

const FIELD = "undeclared";

/** Lists the fields of one input that this release does not declare. See `undeclaredFields`. */
type FindUndeclared = (skipped: FieldPaths) => FieldPaths | undefined;

/**
 * Adds the list to the first object in the stored form of an input. That object gets a tag, because decoders of every version
 * ignore the further fields of a tagged one.
 */
export function withUndeclared(text: string, undeclared: FieldPaths): string {
  const root = [parseJson(text)];
  const place = firstObjectIn(root);
  if (place === undefined) return text;
  const { parent, at, object } = place;
  const tagged = Object.hasOwn(object, "$") ? object : { $: "object", v: contentsOf(object, "object") };
  parent[at] = { ...tagged, [FIELD]: [...undeclared] };
  return JSON.stringify(root[0]);
}

/** A request without the list comes from this node. @throws RaftNodeError `proposalDropped` */
export function requireKnownFields(text: string, find: FindUndeclared): void {
  if (!text.includes(`"${FIELD}":`) || (find(NO_FIELDS)?.size ?? 0) === 0) return;
  const object = firstObjectIn([parseJson(text)])?.object;
  const listed = object !== undefined && Object.hasOwn(object, "$") ? object[FIELD] : undefined;
  if (!Array.isArray(listed)) return;
  const [unknown] = find(new Set(listed)) ?? [];
  if (unknown === undefined) return;
  throw new RaftNodeError(
    "proposalDropped",
    `the leader's release lacks the field ${abridged(unknown, MAX_MESSAGE_LENGTH)}, which the calling node's declares for this command: ` +
      "finish the deployment, and send a field only while every node accepts it",
  );
}

interface Place {
  readonly parent: unknown[];
  readonly at: number;
  readonly object: Fields;
}

function firstObjectIn(parent: unknown[]): Place | undefined {
  for (const [at, item] of parent.entries()) {
    if (!isObject(item)) continue;
    const place = Array.isArray(item) ? firstObjectIn(item) : { parent, at, object: item as Fields };
    if (place !== undefined) return place;
  }
  return undefined;
}
