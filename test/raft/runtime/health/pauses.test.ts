// Three parts judge a node on the same tick, and each allows for a pause of the process in its own way. Uses real nodes on simulated time.

import { expect, test } from "vitest";
import type { Cancel } from "../../../../src/util/clock.js";
import { TICK_MS } from "../../../support/node-harness.js";
import { bytesOf } from "../../../support/node-machine.js";
import { holdDisk, holdMachine, settledGroup } from "../support.js";

type Scene = Awaited<ReturnType<typeof settledGroup>>;

interface Fault {
  readonly begin: (scene: Scene) => Cancel;
  readonly isFound: (scene: Scene) => boolean;
}

const MAX_TICKS = 50;
const ignore = (): void => {};

const FAULTS = {
  "a hang": {
    begin: ({ leader }) => {
      leader.node.propose(bytesOf("x")).catch(ignore);
      return holdMachine(leader);
    },
    isFound: ({ leader }) => leader.node.impairment !== undefined,
  },
  "a disk that lags": {
    begin: ({ leader }) => {
      leader.node.propose(bytesOf("x")).catch(ignore);
      return holdDisk(leader);
    },
    isFound: ({ leader }) => !leader.node.isLeader,
  },
  "an unconfirmed read": {
    begin: ({ group, follower }) => {
      group.network.filter = ({ from }) => from !== follower.id;
      follower.node.internals.probeProgress();
      return () => group.network.heal();
    },
    isFound: ({ follower }) => follower.node.internals.stuck !== undefined,
  },
} satisfies Record<string, Fault>;

test.each<[keyof typeof FAULTS, number, number]>([
  // The wait begins again after half of the hang timeout.
  ["a hang", 1, 8],
  ["a hang", 4, 5],
  ["a hang", 5, 10],
  // It begins again after more than three ticks.
  ["a disk that lags", 1, 3],
  ["a disk that lags", 3, 1],
  ["a disk that lags", 4, 5],
  // Any gap counts as one tick.
  ["an unconfirmed read", 1, 19],
  ["an unconfirmed read", 2, 19],
  ["an unconfirmed read", 5, 19],
])("%s with a gap of %i ticks is found %i ticks later", async (name, gapTicks, expected) => {
  const scene = await settledGroup({ limits: { hangTimeoutMs: 10 * TICK_MS } });
  const { group } = scene;
  const { begin, isFound } = FAULTS[name];
  const end = begin(scene);
  await group.clock.advance(TICK_MS);
  await group.clock.stall(gapTicks * TICK_MS);
  let ticks = 0;
  for (; ticks < MAX_TICKS && !isFound(scene); ticks += 1) await group.clock.advance(TICK_MS);
  end();
  await group.stop();
  expect(ticks).toBe(expected);
});
