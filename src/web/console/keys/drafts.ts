// Keeps unsaved edits, so that opening another key or page does not lose them.

import { holdPage, releasePage } from "../parts/page-holds.js";
import { linkTo } from "../router.js";
import { visibleName } from "./key-names.js";
import type { EditableText } from "./value-forms.js";

/** A key's entry as the user saw it when the edit began. */
export interface SeenEntry extends EditableText {
  readonly modRevision: bigint;
  readonly leaseId: bigint;
}

export interface Draft {
  /** Undefined for a new key. */
  readonly entry: SeenEntry | undefined;
  readonly key: string;
  readonly text: string;
  /** Keys and values that were sent without getting a response. The store may hold them. */
  readonly inDoubt: readonly string[];
}

/** A link to the Keys page with this query opens the editor for a new key. */
export const NEW_KEY_QUERY = "?new";

/** The drafts by key. The draft of a new key is stored under the empty string. */
const drafts = new Map<string, Draft>();

/** Makes the browser ask for confirmation before the user leaves the console. */
const confirmLeaving = (event: Event) => event.preventDefault();

export function draftOf(key: string): Draft | undefined {
  return drafts.get(key);
}

export function keepDraft(key: string, draft: Draft): void {
  drafts.set(key, draft);
  const what = key === "" ? "the unsaved key under New" : `the unsaved edit of ${visibleName(key)}`;
  holdPage(key, { what, link: linkTo("keys", key) + (key === "" ? NEW_KEY_QUERY : "") });
  addEventListener("beforeunload", confirmLeaving);
}

export function dropDraft(key: string): void {
  drafts.delete(key);
  releasePage(key);
  if (drafts.size === 0) removeEventListener("beforeunload", confirmLeaving);
}

export function dropDrafts(): void {
  for (const key of drafts.keys()) dropDraft(key);
}
