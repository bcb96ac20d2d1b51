// Shows one key: its value, metadata, history and actions.

import { Code, ConnectError } from "@connectrpc/connect";
import { useEffect, useState } from "preact/hooks";
import { ReadConsistency } from "../../../gen/raftnode/common_pb.js";
import type { GetResponse, KeyValue } from "../../../gen/raftnode/kv_pb.js";
import { isOutcomeUnknown, kv, messageOfWrite } from "../calls.js";
import { type ActionContext, Dialog } from "../parts/dialog.js";
import { download } from "../parts/download.js";
import { useFocusBeside } from "../parts/focus.js";
import { bytes, count } from "../parts/format.js";
import { useLoaded } from "../parts/use-loaded.js";
import { usePolled } from "../parts/use-polled.js";
import { draftOf, type SeenEntry } from "./drafts.js";
import { KeyEditor, UnknownOutcome } from "./key-editor.js";
import { visibleName } from "./key-names.js";
import { leaderHasResponded, readFresh } from "./read-fresh.js";
import { editableOf, formsOf, preview, shown, textOf, truncated, type ValueForm } from "./value-forms.js";

const LARGEST_EDITED_BYTES = 256 * 1024;
/** Showing more would slow the browser down. */
const SHOWN_BYTES = 64 * 1024;
const NAMES: Readonly<Record<ValueForm, string>> = { text: "Text", json: "JSON", bytes: "Bytes" };
const MAX_CHANGES = 10;

export interface KeyViewProps {
  readonly name: string;
  readonly mayWrite: boolean;
  readonly onDeleted: () => void;
}

export function KeyView({ name, mayWrite, onDeleted }: KeyViewProps) {
  const view = useFocusBeside<HTMLElement>();
  const [version, setVersion] = useState(0);
  const [mode, setMode] = useState<"view" | "edit" | "delete">(draftOf(name) === undefined ? "view" : "edit");
  const [isUnfolded, setUnfolded] = useState(false);
  /** True if a refused delete has shown that another client changed the key. */
  const [isChanged, setChanged] = useState(false);
  /** The error of a deletion whose outcome is unknown. */
  const [doubt, setDoubt] = useState<string>();
  const entry = useLoaded(
    (signal) =>
      readFresh((consistency, timeoutMs) => kv.get({ key: name, consistency }, { signal, timeoutMs })),
    [name, version],
  );
  const loadAgain = () => setVersion((before) => before + 1);
  // Also reload after a cancelled edit, because another client may have changed the key.
  const reload = () => {
    setMode("view");
    setChanged(false);
    setDoubt(undefined);
    loadAgain();
  };
  const found = entry.value;
  // An edit or a deletion applies to the entry that the user has seen, so that stays meanwhile.
  const change = useChange(name, mode === "view" ? found : undefined);
  useEffect(() => {
    if (change === "replaced") loadAgain();
  }, [change]);
  // A draft can be shown without a response from the node, even if its key has since been deleted.
  const edited = draftOf(name)?.entry ?? editableEntry(found);
  if (mode === "edit" && edited !== undefined) {
    return <KeyEditor name={name} entry={edited} onSaved={reload} onCancel={reload} />;
  }
  const failure = entry.kind === "failed" && <p class="notice bad">{entry.why}</p>;
  if (found === undefined) return failure || <p class="loading">Loading …</p>;
  const notice =
    doubt === undefined ? failure : <UnknownOutcome name={name} why={doubt} onLoaded={loadAgain} />;
  if (!found.found) {
    return (
      <section class="panel key">
        {notice}
        <KeyName name={name} />
        <p class="muted">There is no such key. It may have been deleted, or its lease may have expired.</p>
      </section>
    );
  }
  const { modRevision } = found;
  // The displayed entry may be stale, so editing and deleting are disabled until it has reloaded.
  const isStale = entry.kind !== "ready";
  const remove = async ({ signal }: ActionContext) => {
    try {
      if (await deleteKey(name, modRevision, signal)) return onDeleted();
    } catch (error) {
      if (!isOutcomeUnknown(error)) throw error;
      return setDoubt(messageOfWrite(error));
    }
    setChanged(true);
    throw new Error("Another client has changed this key since you opened it. Nothing was deleted.");
  };
  const isEditable = editableEntry(found) !== undefined;
  return (
    <section ref={view} class="panel key" aria-busy={isStale}>
      {notice}
      <header>
        <KeyName name={name} />
        <div class="actions">
          <button type="button" class="quiet" onClick={reload}>
            Reload
          </button>
          <button
            type="button"
            class="quiet"
            onClick={() => download(fileNameOf(name), [new Uint8Array(found.value)])}
          >
            Download
          </button>
          {mayWrite && (
            <button type="button" disabled={isStale || !isEditable} onClick={() => setMode("edit")}>
              Edit
            </button>
          )}
          {mayWrite && (
            <button type="button" class="danger" disabled={isStale} onClick={() => setMode("delete")}>
              Delete
            </button>
          )}
        </div>
      </header>
      {change === "written" && (
        <p class="notice">This key has been written again. Reload it to see the new value.</p>
      )}
      {mayWrite && !isEditable && (
        <p class="hint">
          This value cannot be edited here, because {whyNotEditable(found.value)}. Download it, and write it
          with <code>raft-node put</code>.
        </p>
      )}
      <ValueView key={name} value={found.value} />
      <Facts entry={found} />
      <details open={isUnfolded} onToggle={(event) => setUnfolded(event.currentTarget.open)}>
        <summary>Recent changes</summary>
        {/* Loaded on demand, because the history may be large. */}
        {isUnfolded && <KeyChanges name={name} modRevision={modRevision} />}
      </details>
      {mode === "delete" && (
        <Dialog
          title="Delete this key?"
          action="Delete"
          isDangerous
          onConfirm={remove}
          onClose={isChanged ? reload : () => setMode("view")}
        >
          <p class="mono">
            <bdi>{visibleName(name)}</bdi>
          </p>
          <p class="muted">It is deleted only if it has not changed since you opened it.</p>
        </Dialog>
      )}
    </section>
  );
}

/**
 * Polls for what has happened to a key since `shown` was read. It is `replaced` if it was created or deleted. The page's watch
 * would not do, because it covers only one of the user's prefixes.
 */
function useChange(key: string, shown: GetResponse | undefined): "written" | "replaced" | undefined {
  const range = { range: { case: "key", value: key } } as const;
  const { response } = usePolled(
    (call) => kv.range({ range, keysOnly: true, consistency: ReadConsistency.SERIALIZABLE }, call),
    [key],
    { isOpen: shown !== undefined },
  );
  if (shown === undefined || response === undefined || response.revision <= shown.revision) return undefined;
  const [{ createRevision = 0n, modRevision = 0n } = {}] = response.entries;
  if (createRevision !== shown.createRevision) return "replaced";
  return modRevision === shown.modRevision ? undefined : "written";
}

/** Resolves with false if the key has changed since `modRevision`. */
async function deleteKey(key: string, modRevision: bigint, signal: AbortSignal): Promise<boolean> {
  const { refused } = await kv.delete({ key, ifModRevision: modRevision }, { signal });
  leaderHasResponded();
  // An earlier attempt may have deleted the key without getting a response.
  return !refused || !(await kv.get({ key }, { signal })).found;
}

/** Returns undefined if the key is missing, or if its value is too large or would be corrupted by a text field. */
function editableEntry(entry: GetResponse | undefined): SeenEntry | undefined {
  if (entry?.found !== true || entry.value.length > LARGEST_EDITED_BYTES) return undefined;
  const { value, modRevision, leaseId } = entry;
  const editable = editableOf(value);
  return editable && { ...editable, modRevision, leaseId };
}

function whyNotEditable(value: Uint8Array): string {
  if (value.length > LARGEST_EDITED_BYTES) return `it is larger than ${bytes(LARGEST_EDITED_BYTES)}`;
  return textOf(value) === undefined ? "it is not text" : "a text field would change its line ends";
}

function KeyName({ name }: { readonly name: string }) {
  return (
    <h2 class="key-name mono">
      <bdi>{visibleName(name)}</bdi>
    </h2>
  );
}

function Facts({ entry }: { readonly entry: GetResponse }) {
  const facts = [
    ["Size", bytes(entry.value.length)],
    ["Written at revision", count(entry.modRevision)],
    ["Created at revision", count(entry.createRevision)],
    ["Version", count(entry.version)],
    ...(entry.leaseId === 0n ? [] : [["Attached to lease", `${entry.leaseId}`]]),
  ];
  return (
    <dl class="facts">
      {facts.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

function fileNameOf(key: string): string {
  return (
    key
      .split("/")
      .at(-1)
      ?.replaceAll(/[^\w.-]+/g, "_") || "value"
  );
}

/** Displays a value. It is always rendered as text, whatever it contains. */
function ValueView({ value }: { readonly value: Uint8Array }) {
  const [chosen, setChosen] = useState<ValueForm>();
  const part = truncated(value, SHOWN_BYTES);
  const forms = formsOf(part);
  const form = forms.find((fitting) => fitting === chosen) ?? forms[0] ?? "bytes";
  if (value.length === 0) return <p class="muted">The value is empty.</p>;
  return (
    <div class="value">
      {forms.length > 1 && (
        <fieldset class="choice">
          <legend class="visually-hidden">Show the value as</legend>
          {forms.map((each) => (
            <label key={each}>
              <input type="radio" name="form" checked={each === form} onChange={() => setChosen(each)} />
              {NAMES[each]}
            </label>
          ))}
        </fieldset>
      )}
      <pre class={form === "bytes" ? "dump" : undefined}>{shown(part, form)}</pre>
      {part.length < value.length && (
        <p class="hint">
          These are the first {bytes(part.length)} of {bytes(value.length)}.
        </p>
      )}
    </div>
  );
}

interface Changes {
  readonly entries: readonly KeyValue[];
  /** Explains why the list ends here. */
  readonly end: string;
}

/** Walks back through a key's history. Each earlier value is read at the revision just before the later one was written. */
async function changesBefore(key: string, modRevision: bigint, signal: AbortSignal): Promise<Changes> {
  const entries: KeyValue[] = [];
  const range = { range: { case: "key", value: key } } as const;
  try {
    for (let revision = modRevision; entries.length < MAX_CHANGES;) {
      const page = await readFresh((consistency, timeoutMs) =>
        kv.range({ range, revision, consistency }, { signal, timeoutMs }),
      );
      const [entry] = page.entries;
      if (entry === undefined) return { entries, end: "Before that, the key did not exist." };
      entries.push(entry);
      revision = entry.modRevision - 1n;
      if (revision === 0n) return { entries, end: "Before that, the store was empty." };
    }
  } catch (error) {
    if (ConnectError.from(error).code !== Code.OutOfRange) throw error;
    return { entries, end: "Earlier revisions are compacted." };
  }
  return { entries, end: `These are the last ${MAX_CHANGES}.` };
}

/** Shows the earlier values of a key, as far back as the store's history goes. */
function KeyChanges({ name, modRevision }: { readonly name: string; readonly modRevision: bigint }) {
  const changes = useLoaded((signal) => changesBefore(name, modRevision, signal), [name, modRevision]);
  if (changes.kind === "failed") return <p class="bad-text">{changes.why}</p>;
  if (changes.value === undefined) return <p class="muted">Loading …</p>;
  const { entries, end } = changes.value;
  return (
    <>
      <ol class="changes">
        {entries.map(({ modRevision: revision, value }) => (
          <li key={`${revision}`}>
            <span class="muted">revision {count(revision)}</span>
            <code>{preview(value)}</code>
          </li>
        ))}
      </ol>
      <p class="hint">{end}</p>
    </>
  );
}
