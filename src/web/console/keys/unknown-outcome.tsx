// The notice after a write whose outcome is unknown. The write can take effect at any time, so the key is loaded repeatedly.

import { useEffect } from "preact/hooks";
import type { GetResponse } from "../../../gen/raftnode/kv_pb.js";
import { kv } from "../calls.js";
import { count } from "../parts/format.js";
import { usePageHold } from "../parts/page-holds.js";
import { usePolled } from "../parts/use-polled.js";
import { preview } from "./value-forms.js";

export interface UnknownOutcomeProps {
  readonly name: string;
  /** The error of the write. */
  readonly why: string;
  /** Called when the key has been loaded, and whenever it changes. */
  readonly onLoaded?: () => void;
}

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
