// The actions for the selected node.

import type { NodeView } from "../session/view.js";
import { Close } from "./close.js";
import type { Playground } from "./controller.js";
import { roleWords } from "./nodes.js";

export function NodeActions({ playground, node }: { playground: Playground; node: NodeView }) {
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
