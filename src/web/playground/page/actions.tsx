// The manual actions for the selected message or node, or for the whole cluster if nothing is selected.

import type { Ref } from "preact";
import { useState } from "preact/hooks";
import type { NodeId } from "../../../raft/core/index.js";
import { nameOf } from "../narration/messages.js";
import type { NodeView } from "../session/view.js";
import { renderMessage } from "../story/render.js";
import type { Flight } from "../story/wire.js";
import type { Playground } from "./controller.js";
import { roleWords } from "./nodes.js";

/** A word that a story's command keeps as it is. */
const WORD = /^(?!=|#$)[^\s()\\]+$/;
const UNWRITABLE =
  "a value cannot contain parentheses, backslashes, repeated spaces, a # that stands alone, or a word that begins with =";

export function Actions({ playground, section }: { playground: Playground; section: Ref<HTMLElement> }) {
  const { choice, view } = playground;
  const flight =
    choice?.kind === "message" ? view.flights.find(({ number }) => number === choice.number) : undefined;
  const node = choice?.kind === "node" ? view.nodes.find(({ id }) => id === choice.id) : undefined;
  const chosen =
    flight !== undefined ? (
      <MessageActions playground={playground} flight={flight} />
    ) : node !== undefined ? (
      <NodeActions playground={playground} node={node} />
    ) : undefined;
  return (
    <section ref={section} class="actions" aria-label="What you can do" tabIndex={-1}>
      {chosen ?? <GroupActions playground={playground} />}
    </section>
  );
}

function MessageActions({ playground, flight }: { playground: Playground; flight: Flight }) {
  const { message, isHeld } = flight;
  const act = (verb: "deliver" | "drop" | "duplicate" | "hold" | "release") => () =>
    playground.do(playground.commandFor(verb, flight));
  return (
    <>
      <h2>{`Node ${message.from} to node ${message.to}: “${nameOf(message)}”`}</h2>
      <p class="buttons">
        <button type="button" class="primary" onClick={act("deliver")} aria-keyshortcuts="D" title="Key: d">
          Deliver
        </button>
        <button type="button" onClick={act("drop")} aria-keyshortcuts="L" title="Key: l">
          Drop
        </button>
        <button type="button" onClick={act(isHeld ? "release" : "hold")} aria-keyshortcuts="H" title="Key: h">
          {isHeld ? "Release" : "Hold"}
        </button>
        <button type="button" onClick={act("duplicate")}>
          Duplicate
        </button>
        <Close playground={playground} />
      </p>
      <p class="hint">
        <code>{renderMessage(message)}</code>
      </p>
    </>
  );
}

function GroupActions({ playground }: { playground: Playground }) {
  const { view, leader } = playground;
  const [isSplitting, setSplitting] = useState(false);
  const ids = view.nodes.map(({ id }) => id);
  const isBroken = ids.some((from) => ids.some((to) => view.isCut(from, to)));
  return (
    <>
      <div class="buttons">
        <Write playground={playground} />
        <button
          type="button"
          onClick={() => playground.addNode()}
          disabled={leader === undefined || playground.freeId === undefined}
        >
          Add a node
        </button>
        <button type="button" aria-expanded={isSplitting} onClick={() => setSplitting(!isSplitting)}>
          Split the network
        </button>
        {isBroken && (
          <button type="button" onClick={() => playground.do("heal")}>
            Heal the network
          </button>
        )}
      </div>
      {isSplitting && (
        <Split
          key={ids.join()}
          ids={ids}
          split={(side) => {
            setSplitting(false);
            // Partitions add up, but the user has chosen exactly two sides.
            playground.do(...(isBroken ? ["heal"] : []), `partition ${side.join(" ")}`);
          }}
        />
      )}
      <p class="hint">
        {leader === undefined
          ? "There is no leader, so nothing can be written. Let time run, and a node will stand for election."
          : "Select a node or a message to act on it."}
      </p>
    </>
  );
}

function Write({ playground }: { playground: Playground }) {
  const { leader, steps } = playground;
  const written = steps.filter(({ command }) => command.startsWith("propose ")).length;
  const [text, setText] = useState("");
  const next = String.fromCodePoint(97 + (written % 26));
  return (
    <form
      class="write"
      onSubmit={(event) => {
        event.preventDefault();
        const value = text.trim() || next;
        if (!value.split(" ").every((word) => WORD.test(word))) return playground.refuse(UNWRITABLE);
        if (leader !== undefined) playground.do(`propose ${leader.id} ${value}`);
        setText("");
      }}
    >
      <input
        aria-label="Value to write"
        placeholder={next}
        maxLength={12}
        value={text}
        onInput={({ currentTarget }) => setText(currentTarget.value)}
      />
      <button type="submit" disabled={leader === undefined}>
        Write
      </button>
    </form>
  );
}

function Split({ ids, split }: { ids: readonly NodeId[]; split: (side: readonly NodeId[]) => void }) {
  const [side, setSide] = useState<readonly NodeId[]>(ids.slice(0, Math.floor(ids.length / 2)));
  const toggle = (id: NodeId) =>
    setSide(side.includes(id) ? side.filter((one) => one !== id) : [...side, id]);
  return (
    <fieldset class="split">
      <legend>Nodes on one side of the partition</legend>
      {ids.map((id) => (
        <label key={id}>
          <input type="checkbox" checked={side.includes(id)} onChange={() => toggle(id)} />
          {`${id}`}
        </label>
      ))}
      <button
        type="button"
        disabled={side.length === 0 || side.length === ids.length}
        onClick={() => split(side)}
      >
        Split
      </button>
    </fieldset>
  );
}

/** The actions for the selected node. */
function NodeActions({ playground, node }: { playground: Playground; node: NodeView }) {
  const { id, isUp, term, vote, commit, entries, firstIndex, applied } = node;
  const last = firstIndex - 1n + BigInt(entries.length);
  const voted = vote === 0n ? "" : ` Its vote in term ${term}: ${vote === id ? "itself" : `node ${vote}`}.`;
  return (
    <>
      <h2>{`Node ${id}: ${roleWords(node)}`}</h2>
      <p class="buttons">
        {isUp ? (
          <RunningActions playground={playground} node={node} />
        ) : (
          <Action playground={playground} words="Restart it" command={`restart ${id}`} isFirst />
        )}
        <Close playground={playground} />
      </p>
      <p class="hint">
        {`Its log ends with entry ${last}. As far as it knows, entries up to ${commit} are committed; it has applied those up to ${applied}.${voted}`}
      </p>
    </>
  );
}

function RunningActions({ playground, node }: { playground: Playground; node: NodeView }) {
  const { id, role, isDiskSlow, unsyncedCount, applied, firstIndex } = node;
  const { leader, view } = playground;
  const others = view.nodes.filter((other) => other !== node);
  const isCutOff = others.length > 0 && others.every((other) => view.isCut(id, other.id));
  const action = (words: string, command: string) => (
    <Action playground={playground} words={words} command={command} />
  );
  const isFollowing = leader !== undefined && role === "follower";
  return (
    <>
      {action("Cut its power", `crash ${id}`)}
      {isCutOff ? action("Heal the network", "heal") : action("Isolate it", `isolate ${id}`)}
      {role !== "leader" &&
        role !== "learner" &&
        role !== "outsider" &&
        action("Stand for election", `campaign ${id}`)}
      {isFollowing && action("Make it leader", `transfer ${leader.id} to=${id}`)}
      {isDiskSlow
        ? action("Make its disk fast", `disk ${id} instant`)
        : action("Make its disk slow", `disk ${id} slow`)}
      {isDiskSlow && unsyncedCount > 0 && action("Let the disk finish", `sync ${id}`)}
      {action("Read from it", `read ${id} r${playground.at}`)}
      {applied >= firstIndex && action("Compact its log", `compact ${id} up-to=${applied}`)}
      {leader !== undefined && role === "outsider" && action("Add it", `change ${leader.id} l${id}`)}
      {leader !== undefined && role === "learner" && action("Make it a voter", `change ${leader.id} v${id}`)}
      {isFollowing && action("Make it a learner", `change ${leader.id} l${id}`)}
      {leader !== undefined && role !== "outsider" && action("Remove it", `change ${leader.id} r${id}`)}
    </>
  );
}

interface ActionProps {
  readonly playground: Playground;
  readonly words: string;
  readonly command: string;
  readonly isFirst?: boolean;
}

function Action({ playground, words, command, isFirst = false }: ActionProps) {
  return (
    <button
      type="button"
      class={isFirst ? "primary" : ""}
      title={command}
      onClick={() => playground.do(command)}
    >
      {words}
    </button>
  );
}

/** A button that clears the selection and returns to the actions for the whole cluster. */
function Close({ playground }: { playground: Playground }) {
  return (
    <button type="button" class="quiet" onClick={() => playground.choose(undefined)}>
      Close
    </button>
  );
}
