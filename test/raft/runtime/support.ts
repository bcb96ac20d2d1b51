// Shared helpers for the runtime's tests: a settled group, and ways to block a step.

import type { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { Cancel } from "../../../src/util/clock.js";
import type { Logger } from "../../../src/util/logger.js";
import { gate } from "../../support/gate.js";
import { errorOf, Group, type Station, type TestOptions, TICK_MS } from "../../support/node-harness.js";

/** Starts three voters, and waits until all follow the leader's log. */
export async function settledGroup(options: TestOptions = {}) {
  const group = await Group.led([1n, 2n, 3n], options);
  await group.clock.advance(3 * TICK_MS);
  const leader = group.leader();
  const followers = group.stations.filter(({ node }) => !node.isLeader);
  const [follower, other] = followers;
  if (leader === undefined || follower === undefined || other === undefined) throw new Error("no group");
  return { group, leader, follower, other, followers };
}

/** Runs the group until the call has settled. */
export async function resultOf<T>(group: Group, call: Promise<T>): Promise<T> {
  await group.settled(call);
  return call;
}

/** Runs the group until the call has failed, and returns its error. */
export function refusalOf(group: Group, call: Promise<unknown>): Promise<RaftNodeError> {
  return resultOf(group, errorOf(call));
}

/** Blocks disk writes until the returned function is called. */
export function holdDisk({ log }: Pick<Station, "log">): Cancel {
  log.held = true;
  return () => {
    log.held = false;
    log.release();
  };
}

/** Blocks the state machine until the returned function is called. */
export function holdMachine({ machine }: Pick<Station, "machine">): Cancel {
  const { open, opened } = gate();
  machine.gate = opened;
  return open;
}

/** Records each line as its level, message and fields. */
export function loggerInto(lines: unknown[]): Logger {
  const at = (level: keyof Logger) => (fields: object, message: string) =>
    lines.push([level, message, fields]);
  return { debug: () => {}, info: at("info"), warn: at("warn"), error: at("error") };
}
