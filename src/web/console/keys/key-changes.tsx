// Shows the earlier values of a key, as far back as the store's history goes.

import { Code, ConnectError } from "@connectrpc/connect";
import type { KeyValue } from "../../../gen/raftnode/kv_pb.js";
import { kv } from "../calls.js";
import { count } from "../parts/format.js";
import { useLoaded } from "../parts/use-loaded.js";
import { readFresh } from "./read-fresh.js";
import { preview } from "./value-forms.js";

const MAX_CHANGES = 10;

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

export function KeyChanges({ name, modRevision }: { readonly name: string; readonly modRevision: bigint }) {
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
