// A remark is one sentence about an event. Nodes that do the same thing share a remark.

import type { NodeId } from "../../../raft/core/index.js";
import { visible } from "../../console/keys/key-names.js";

export interface Remark {
  /** The nodes that act. Empty if the remark is about the whole cluster. */
  readonly nodes: readonly NodeId[];
  /**
   * The sentence template. `{Node}` and `{node}` stand for the acting nodes, `{votes|vote}` for a singular and a plural form, and
   * `{{` for a brace. User input must go through {@link quoted}.
   */
  readonly words: string;
  /** A `detail` is shown only if nothing else happened. */
  readonly weight: "detail" | "plain" | "important" | "problem";
}

/** Formats a list as `1`, `1 and 2` or `1, 2 and 3`. */
export function list(items: readonly (NodeId | string)[]): string {
  const last = items.at(-1);
  return items.length < 2 ? `${last ?? "nobody"}` : `${items.slice(0, -1).join(", ")} and ${last}`;
}

export function nodes(ids: readonly NodeId[]): string {
  return `node${ids.length === 1 ? "" : "s"} ${list(ids)}`;
}

const MAX_QUOTED = 20;

/** Quotes user input for a template, escaping it and truncating it if it is long. */
export function quoted(text: string): string {
  // Avoid splitting all of a long text. A character takes at most two UTF-16 code units, so this slice is enough.
  const characters = [...text.slice(0, 2 * MAX_QUOTED + 1)];
  const shown = characters.slice(0, MAX_QUOTED).join("");
  return `“${visible(shown).replaceAll("{", "{{")}${characters.length > MAX_QUOTED ? "…" : ""}”`;
}

export function sentenceOf({ nodes: ids, words }: Remark): string {
  return words.replaceAll(
    /\{\{|\{([^|{}]*)(?:\|([^|{}]*))?\}/g,
    (place, one: string | undefined, many: string | undefined) => {
      if (place === "{{") return "{";
      if (many !== undefined) return (ids.length > 1 ? many : one) ?? "";
      return one === "Node" ? `N${nodes(ids).slice(1)}` : nodes(ids);
    },
  );
}

/** Merges remarks that have the same words, in order of first appearance. */
export function merged(remarks: readonly Remark[]): Remark[] {
  const byWords = new Map<string, Remark>();
  for (const remark of remarks) {
    const ids = new Set([...(byWords.get(remark.words)?.nodes ?? []), ...remark.nodes]);
    byWords.set(remark.words, { ...remark, nodes: [...ids].sort((a, b) => Number(a - b)) });
  }
  return [...byWords.values()];
}
