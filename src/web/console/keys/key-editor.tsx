// The key editor. A write is conditional on the revision that the user saw, so it never overwrites another client's change.

import { useEffect, useRef, useState } from "preact/hooks";
import type { GetResponse } from "../../../gen/raftnode/kv_pb.js";
import { isOutcomeUnknown, kv, messageOfWrite } from "../calls.js";
import { focusOnMount, useFocusBeside } from "../parts/focus.js";
import { count } from "../parts/format.js";
import { usePageHold } from "../parts/page-holds.js";
import { usePolled } from "../parts/use-polled.js";
import { type Draft, draftOf, dropDraft, keepDraft, type SeenEntry } from "./drafts.js";
import { leaderHasResponded } from "./read-fresh.js";
import { preview, withLineEnds } from "./value-forms.js";

const DECODER = new TextDecoder("utf-8", { ignoreBOM: true });

export interface KeyEditorProps {
  /** Undefined for a new key. `name` is then the initial text of its name. */
  readonly entry: SeenEntry | undefined;
  readonly name: string;
  /** @param isSeen false if the user has navigated away in the meantime */
  readonly onSaved: (key: string, isSeen: boolean) => void;
  readonly onCancel: () => void;
}

/** Manages a draft, which is kept until it is saved or discarded. */
function useDraft({ entry: seen, name, onSaved }: Omit<KeyEditorProps, "onCancel">) {
  const place = seen === undefined ? "" : name;
  const [draft, setDraft] = useState<Draft>(
    () => draftOf(place) ?? { entry: seen, key: name, text: seen?.text ?? "", inDoubt: [] },
  );
  const { entry, key, text, inDoubt } = draft;
  const [problem, setProblem] = useState<string>();
  /** The key of the latest write, if its outcome is unknown. */
  const [doubtfulKey, setDoubtfulKey] = useState<string>();
  const [isBusy, setBusy] = useState(false);
  const isSeen = useRef(true);
  useEffect(
    () => () => {
      isSeen.current = false;
    },
    [],
  );
  const change = (part: Partial<Draft>): Draft => {
    const next = { ...draft, ...part };
    setDraft(next);
    keepDraft(place, next);
    return next;
  };
  const save = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    setProblem(undefined);
    setDoubtfulKey(undefined);
    const whole = withLineEnds({ text, lineEnd: entry?.lineEnd ?? "\n" });
    const write = async (modRevision: bigint) => {
      const response = await kv.set({
        key,
        value: new TextEncoder().encode(whole),
        leaseId: entry?.leaseId ?? 0n,
        condition: { case: "ifModRevision", value: modRevision },
      });
      leaderHasResponded();
      return response;
    };
    // A user who returns to the draft before the response arrives continues from this state.
    const sent = change({ inDoubt: [...inDoubt, `${key}\0${whole}`] });
    const isLatest = () => draftOf(place) === sent;
    try {
      let response = await write(entry?.modRevision ?? 0n);
      if (response.refused && inDoubt.length > 0) {
        const { value, modRevision } = await kv.get({ key });
        const isOwn = inDoubt.includes(`${key}\0${DECODER.decode(value)}`);
        if (isOwn) response = await write(modRevision);
      }
      if (!response.refused) {
        if (isLatest()) dropDraft(place);
        onSaved(key, isSeen.current);
        return;
      }
      if (isLatest()) change({ inDoubt });
      setProblem(whyRefused(entry, response.modRevision > 0n));
    } catch (error) {
      setProblem(messageOfWrite(error));
      if (isOutcomeUnknown(error)) setDoubtfulKey(key);
    }
    setBusy(false);
  };
  return { draft, change, save, problem, doubtfulKey, isBusy, drop: () => dropDraft(place) };
}

/** @param exists whether the key exists now */
function whyRefused(seen: SeenEntry | undefined, exists: boolean): string {
  if (seen === undefined) return "This key already exists. Nothing was changed.";
  if (exists)
    return "Another client has changed this key since you opened it. Nothing was changed: copy your text, cancel, and check the newer value.";
  const cause =
    seen.leaseId === 0n
      ? "Another client has deleted this key"
      : "The lease of this key has ended, or the key was deleted,";
  return `${cause} since you opened it. Nothing was changed: copy your text, cancel, and create the key again if you need it.`;
}

export function KeyEditor({ onCancel, ...props }: KeyEditorProps) {
  const { draft, change, save, problem, doubtfulKey, isBusy, drop } = useDraft(props);
  const { entry, key, text } = draft;
  const form = useFocusBeside<HTMLFormElement>();
  const cancel = () => {
    drop();
    onCancel();
  };
  return (
    <form ref={form} class="panel editor" onSubmit={save}>
      <h2>{entry === undefined ? "New key" : "Edit"}</h2>
      <label>
        Key
        <input
          class="mono"
          value={key}
          readOnly={entry !== undefined || isBusy}
          required
          spellcheck={false}
          autocapitalize="off"
          ref={entry === undefined ? focusOnMount : null}
          onInput={(event) => change({ key: event.currentTarget.value })}
        />
      </label>
      <label>
        Value
        <textarea
          class="mono"
          rows={Math.min(Math.max(text.split("\n").length + 1, 5), 24)}
          value={text}
          readOnly={isBusy}
          spellcheck={false}
          ref={entry === undefined ? null : focusOnMount}
          onInput={(event) => change({ text: event.currentTarget.value })}
        />
      </label>
      {problem !== undefined &&
        (doubtfulKey === undefined ? (
          <p class="notice bad" role="alert">
            {problem}
          </p>
        ) : (
          <UnknownOutcome name={doubtfulKey} why={problem} />
        ))}
      <div class="actions">
        <button type="button" onClick={cancel}>
          {doubtfulKey === undefined ? "Cancel" : "Close"}
        </button>
        <button type="submit" class="primary" disabled={isBusy}>
          {isBusy ? "Saving …" : "Save"}
        </button>
      </div>
    </form>
  );
}

interface UnknownOutcomeProps {
  readonly name: string;
  /** The error of the write. */
  readonly why: string;
  /** Called when the key has been loaded, and whenever it changes. */
  readonly onLoaded?: () => void;
}

/** The notice after a write whose outcome is unknown. The write can take effect at any time, so the key is loaded repeatedly. */
export function UnknownOutcome({ name, why, onLoaded }: UnknownOutcomeProps) {
  usePageHold("the warning about a write whose outcome is unknown");
  const { response, problem } = usePolled((call) => kv.get({ key: name }, call), [name]);
  const entry = problem === undefined ? response : undefined;
  useEffect(() => {
    if (entry !== undefined) onLoaded?.();
  }, [entry?.modRevision]);
  return (
    <div class="notice bad" role="alert">
      <p>{why}</p>
      <p>{entry === undefined ? "Loading the key again …" : <Current entry={entry} />}</p>
    </div>
  );
}

function Current({ entry: { found, value, modRevision } }: { readonly entry: GetResponse }) {
  if (!found) return <>The key does not exist now.</>;
  return (
    <>
      The key now has the value of revision {count(modRevision)}: <code>{preview(value) || "(empty)"}</code>
    </>
  );
}
