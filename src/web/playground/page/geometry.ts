// Computes positions in the drawing, in pixels.

import type { NodeId } from "../../../raft/core/index.js";

export interface Point {
  readonly x: number;
  readonly y: number;
}

export const NODE_RADIUS = 28;
/** The spacing between consecutive messages, and between the two directions of a link. */
const FOLLOWING = 17;
const ASIDE = 8;
/** Space for the labels below and beside a node. */
const MARGIN = { x: 62, top: 44, bottom: 74 };

/** Places the nodes on an ellipse that fills the area, with the first at the top. */
export function placeNodes(
  ids: readonly NodeId[],
  width: number,
  height: number,
): ReadonlyMap<NodeId, Point> {
  const around = ids.map((id, at) => {
    const angle = (at / ids.length) * 2 * Math.PI - Math.PI / 2;
    return { id, x: Math.cos(angle), y: Math.sin(angle) };
  });
  const lowest = Math.max(...around.map(({ y }) => y), 0);
  const radius = {
    x: Math.min(width / 2 - MARGIN.x, height * 0.62),
    y: (height - MARGIN.top - MARGIN.bottom) / (1 + lowest),
  };
  const centre = { x: width / 2, y: MARGIN.top + radius.y };
  return new Map(
    around.map(({ id, x, y }) => [id, { x: centre.x + radius.x * x, y: centre.y + radius.y * y }]),
  );
}

/**
 * Returns the position of a message in flight. `progress` is 0 at the sender's edge and 1 at the receiver's. Each direction uses
 * its own side of the line. Messages that travel together form a queue, in which `place` 0 is the first.
 */
export function onTheWay(from: Point, to: Point, progress: number, place: number): Point {
  const dx = to.x - from.x;
  const dy = to.y - from.y;
  const length = Math.hypot(dx, dy) || 1;
  const gap = (NODE_RADIUS + 10) / length;
  const behind = (place * FOLLOWING * Math.min(3 * progress, 1)) / length;
  // Messages that do not fit on the line wait at the sender.
  const along = gap + Math.max((1 - 2 * gap) * progress - behind, 0);
  return {
    x: from.x + dx * along - (dy / length) * ASIDE,
    y: from.y + dy * along + (dx / length) * ASIDE,
  };
}
