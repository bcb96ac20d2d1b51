// Shows each node's log as a row. An entry's colour shows its term, and it is filled once the node knows that it is committed.

import { useLayoutEffect, useRef } from "preact/hooks";
import type { LogIndex } from "../../../raft/core/index.js";
import type { EntryView, NodeView, WorldView } from "../session/view.js";

/** Only this many of the latest entries are drawn. */
const MAX_COLUMNS = 40;
const TERM_COLOURS = 7;

export function Logs({ view }: { view: WorldView }) {
  const ends = view.nodes.map(({ firstIndex, entries }) => Number(firstIndex) - 1 + entries.length);
  const last = Math.max(...ends, 1);
  const first = Math.max(last - MAX_COLUMNS + 1, 2);
  const scroller = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => scroller.current?.scrollTo({ left: scroller.current.scrollWidth }), [last]);
  const columns = Array.from({ length: Math.max(last - first + 1, 0) }, (_, at) => first + at);
  return (
    <section class="logs" aria-labelledby="logs-title">
      <h2 id="logs-title">Logs</h2>
      {columns.length === 0 ? (
        <p class="hint">Still empty. The first leader begins with an entry of its own.</p>
      ) : (
        <div ref={scroller} class="scroller" tabindex={0}>
          <table>
            <thead>
              <tr>
                <th scope="col">Entry</th>
                {columns.map((index) => (
                  <th key={index} scope="col">
                    {index}
                  </th>
                ))}
              </tr>
            </thead>
            <tbody>
              {view.nodes.map((node) => (
                <Row key={node.id} node={node} columns={columns} />
              ))}
            </tbody>
          </table>
        </div>
      )}
      <p class="legend">
        <span class="entry" /> in the log <span class="entry committed" /> committed{" "}
        <span class="entry committed applied" /> applied
        {view.nodes.some(({ firstIndex }) => firstIndex > BigInt(first)) && (
          <>
            {" "}
            <span class="compacted" /> in a snapshot
          </>
        )}
        . Each term has a colour.
      </p>
    </section>
  );
}

function Row({ node, columns }: { node: NodeView; columns: readonly number[] }) {
  const entries = new Map(node.entries.map((entry) => [entry.index, entry]));
  return (
    <tr class={node.role}>
      <th scope="row">{`Node ${node.id}`}</th>
      {columns.map((column) => {
        const index = BigInt(column);
        const entry = entries.get(index);
        return (
          <td key={column}>
            {entry !== undefined && <Entry entry={entry} node={node} />}
            {index < node.firstIndex && <span class="compacted" title="Part of the snapshot" />}
          </td>
        );
      })}
    </tr>
  );
}

function Entry({ entry, node }: { entry: EntryView; node: NodeView }) {
  const { index, term, kind, text } = entry;
  const state = stateOf(index, node);
  const colour = Number((term - 1n) % BigInt(TERM_COLOURS)) + 1;
  const words = kind === "empty" ? "empty" : text;
  return (
    <span
      class={`entry term-${colour} ${kind} ${state}`}
      title={`Entry ${index} of term ${term}: ${words}, ${state}`}
    >
      {kind === "empty" ? "–" : kind === "membership" ? "members" : text}
    </span>
  );
}

function stateOf(index: LogIndex, { applied, commit, persisted }: NodeView): string {
  if (index <= applied) return "committed applied";
  if (index <= commit) return "committed";
  return index <= persisted ? "stored" : "unsaved";
}
