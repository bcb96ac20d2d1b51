// The faults and their aims. They follow the rows of "What callers see during a fault" in docs/reference/clients.md.

import { cutOff, cutOutbound, holdDisk, type Scene } from "../../test/programs/jepsen/scene.js";
import { type Figures, LATE_SECONDS } from "./figures.js";
import type { Load } from "./load.js";
import { onLoopback } from "./loopback.js";
import { FULL_PACKETS, randomPackets } from "./network.js";
import { inNamespaces, powerOff, powerOn } from "./routed.js";
import type { Bed } from "./run.js";
import { catchUpOverThinLink } from "./thin-link.js";
import { sleepSeconds } from "./waiting.js";

export interface Case {
  readonly name: string;
  readonly fault: string;
  /** The most that each figure may be. */
  readonly aims: Figures;
  readonly bed: Bed;
}

/** The shim knows a file by the name under which it was opened, and a new state file is renamed after that. */
const STATE_FOLDER = "state";
const SLOW_LINK = { kind: "slow", delayMs: 100, jitterMs: 0 } as const;

const UNINTERRUPTED: Figures = {
  "longest-call": LATE_SECONDS,
  "longest-delivery": LATE_SECONDS,
  "failed-calls": 0,
  elections: 0,
};
/** The manual says "when the fault ends". These allow for the pauses between attempts to connect. */
const BACK_AFTER_REPAIR: Figures = { "calls-back-after-repair": 10, "streams-back-after-repair": 10 };

function backWithin(calls: number, streams: number): Figures {
  return { "calls-back": calls, "streams-back": streams, "failed-calls": 0 };
}

function freeze({ victim }: Scene): void {
  victim.freeze();
}

/** Callers notice nothing until the node has buffered 8 MiB of changes for the file. */
async function holdStateFile(scene: Scene, load: Load): Promise<void> {
  holdDisk(scene);
  await load.fill(40, 250_000);
}

function slowDown({ links, victim, others }: Scene): void {
  victim.slowDisk();
  for (const { id } of others) {
    links.rule(victim.id, id, SLOW_LINK);
    links.rule(id, victim.id, SLOW_LINK);
  }
}

function cutAllLinks({ links, victim, others }: Scene): void {
  const all = [victim, ...others];
  for (const member of all) cutOutbound({ links, victim: member, others: all });
}

export const CASES: readonly Case[] = [
  {
    name: "frozen",
    fault: "the leader freezes",
    aims: backWithin(5, 12),
    bed: onLoopback({ seconds: 14, inject: freeze }),
  },
  {
    name: "cut-off",
    fault: "the leader is cut off from its peers",
    aims: backWithin(5, 12),
    bed: onLoopback({ seconds: 14, inject: cutOff }),
  },
  {
    name: "one-way",
    fault: "the leader cannot dial its peers, but they can dial it",
    aims: backWithin(5, 12),
    bed: onLoopback({ seconds: 14, inject: cutOutbound }),
  },
  {
    name: "disk-hangs",
    fault: "the leader's disk hangs",
    aims: backWithin(5, 12),
    bed: onLoopback({ seconds: 14, faultyPath: "", inject: holdDisk }),
  },
  {
    name: "state-hangs",
    fault: "only the leader's state file hangs",
    aims: backWithin(9, 15),
    bed: onLoopback({ seconds: 17, faultyPath: STATE_FOLDER, inject: holdStateFile }),
  },
  {
    name: "slow",
    fault: "the leader's flushes and its round trips to its peers take 200 ms",
    aims: UNINTERRUPTED,
    bed: onLoopback({ seconds: 10, faultyPath: "", inject: slowDown }),
  },
  {
    name: "tcp-balancer",
    fault: "the client's node freezes behind one TCP address",
    aims: backWithin(10, 24),
    bed: onLoopback({ seconds: 26, victim: "follower", balanced: "connections", inject: freeze }),
  },
  {
    name: "request-balancer",
    fault: "the node with the client's streams freezes behind a proxy that balances each request",
    aims: backWithin(10, 15),
    bed: onLoopback({ seconds: 20, victim: "follower", balanced: "requests", inject: freeze }),
  },
  {
    name: "no-majority",
    fault: "no node can reach another",
    aims: { ...BACK_AFTER_REPAIR, "failed-serializable-reads": 0 },
    bed: onLoopback({
      seconds: 12,
      inject(scene, load) {
        cutAllLinks(scene);
        load.addSerializableReads();
      },
    }),
  },
  {
    name: "mtu-leader",
    fault: "only small packets reach the leader",
    aims: BACK_AFTER_REPAIR,
    bed: inNamespaces(async ({ network, leader }) => {
      await network.drop(FULL_PACKETS, leader.id);
      await sleepSeconds(15);
      await network.stopDropping();
    }),
  },
  {
    name: "packet-loss",
    fault: "every link loses 5 % of its packets",
    aims: { "longest-call": 5, "longest-delivery": 12, "failed-calls": 0, elections: 0 },
    bed: inNamespaces(async ({ network }) => {
      await network.drop(randomPackets(0.05));
      await sleepSeconds(20);
      await network.stopDropping();
    }),
  },
  {
    name: "power-loss",
    fault: "the leader's host loses power",
    aims: backWithin(5, 12),
    bed: inNamespaces(async ({ network, leader }) => {
      await powerOff(network, leader);
      await sleepSeconds(13);
      await powerOn(network, leader);
    }),
  },
  {
    name: "thin-link",
    fault: "a follower fetches 6 MB of log over 5 Mbit/s",
    aims: { ...UNINTERRUPTED, "catch-up": 20, "sent-per-missing": 1.3 },
    bed: inNamespaces(catchUpOverThinLink),
  },
];
