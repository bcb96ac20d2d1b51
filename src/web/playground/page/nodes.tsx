// The nodes of the drawing, and the network between them.

import type { NodeId } from "../../../raft/core/index.js";
import type { NodeView, WorldView } from "../session/view.js";
import type { Choice } from "./controller.js";
import { NODE_RADIUS, type Point } from "./geometry.js";

const TIMER_RADIUS = NODE_RADIUS + 5;
const SIZE = TIMER_RADIUS + 3;
const TIMER_LENGTH = 2 * Math.PI * TIMER_RADIUS;

export function roleWords({ role, leader, votes, voters }: NodeView): string {
  switch (role) {
    case "leader":
      return "Leader";
    case "follower":
      return leader === 0n ? "No leader" : `Follows ${leader}`;
    case "learner":
      return leader === 0n ? "Learner" : `Learner of ${leader}`;
    case "preCandidate":
      return `Pre-votes: ${votes} of ${voters}`;
    case "candidate":
      return `Votes: ${votes} of ${voters}`;
    case "outsider":
      return "Not a member";
    case "down":
      return "No power";
  }
}

export function Links({ view, places }: { view: WorldView; places: ReadonlyMap<NodeId, Point> }) {
  const ids = [...places.keys()];
  return (
    <svg class="links" aria-hidden="true">
      {ids.flatMap((from, at) =>
        ids.slice(at + 1).map((to) => {
          const a = places.get(from);
          const b = places.get(to);
          if (a === undefined || b === undefined) return null;
          const name = view.isCut(from, to) ? "link cut" : "link";
          return <line key={`${from}-${to}`} class={name} x1={a.x} y1={a.y} x2={b.x} y2={b.y} />;
        }),
      )}
    </svg>
  );
}

export interface NodeProps {
  readonly node: NodeView;
  readonly place: Point;
  readonly isChosen: boolean;
  readonly choose: (choice: Choice) => void;
}

export function Node({ node, place, isChosen, choose }: NodeProps) {
  const { id, role, term, electionProgress, isDiskSlow, unsyncedCount } = node;
  const disk = isDiskSlow ? (unsyncedCount > 0 ? "Disk is writing" : "Slow disk") : "";
  return (
    <button
      type="button"
      class={`node ${role}`}
      style={{ translate: `${place.x}px ${place.y}px` }}
      aria-label={`Node ${id} term ${term} ${roleWords(node)} ${disk}`.trim()}
      aria-pressed={isChosen}
      onClick={() => choose({ kind: "node", id })}
    >
      <svg class="election-timer" viewBox={`${-SIZE} ${-SIZE} ${2 * SIZE} ${2 * SIZE}`} aria-hidden="true">
        <circle class="track" r={TIMER_RADIUS} />
        {electionProgress !== undefined && (
          <circle
            r={TIMER_RADIUS}
            transform="rotate(-90)"
            stroke-dasharray={TIMER_LENGTH}
            stroke-dashoffset={TIMER_LENGTH * (1 - electionProgress)}
          />
        )}
      </svg>
      <span class="body">
        <span class="number">{`${id}`}</span>
        <span class="term">{`term ${term}`}</span>
      </span>
      <span class="role">{roleWords(node)}</span>
      {isDiskSlow && <span class="disk">{disk}</span>}
    </button>
  );
}
