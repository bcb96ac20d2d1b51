import { expect, test } from "vitest";
import {
  NODE_RADIUS,
  onTheWay,
  type Point,
  placeNodes,
} from "../../../../src/web/playground/page/geometry.js";

const distance = (a: Point, b: Point) => Math.hypot(a.x - b.x, a.y - b.y);

test.each([
  ["a small phone", 296, 320],
  ["a phone", 366, 320],
  ["a desktop", 900, 400],
])("nodes stay inside the frame and do not overlap on %s", (_, width, height) => {
  for (let size = 1; size <= 7; size += 1) {
    const ids = Array.from({ length: size }, (_, at) => BigInt(at + 1));
    const places = [...placeNodes(ids, width, height).values()];
    expect(places).toHaveLength(size);
    for (const [at, place] of places.entries()) {
      expect(place.x).toBeGreaterThan(NODE_RADIUS);
      expect(place.x).toBeLessThan(width - NODE_RADIUS);
      expect(place.y).toBeGreaterThan(NODE_RADIUS);
      expect(place.y).toBeLessThan(height - NODE_RADIUS);
      for (const other of places.slice(at + 1))
        expect(distance(place, other)).toBeGreaterThan(2 * NODE_RADIUS);
    }
  }
});

test("messages queue from edge to edge, and responses use the other side", () => {
  const [from, to] = [
    { x: 100, y: 100 },
    { x: 400, y: 100 },
  ];
  const [start, middle, end] = [0, 0.5, 1].map((progress) => onTheWay(from, to, progress, 0));
  expect(start?.x).toBeGreaterThan(from.x + NODE_RADIUS);
  expect(middle?.x).toBeCloseTo(250);
  expect(end?.x).toBeLessThan(to.x - NODE_RADIUS);
  expect(onTheWay(from, to, 0.5, 1).x).toBeLessThan(250);
  // Messages that do not fit wait at the sender.
  expect(onTheWay(from, to, 0.5, 100)).toEqual(start);
  expect(Math.sign(onTheWay(to, from, 0.5, 0).y - 100)).toBe(-Math.sign((middle?.y ?? 0) - 100));
  expect(Object.values(onTheWay(from, from, 0.5, 0)).every(Number.isFinite)).toBe(true);
});
