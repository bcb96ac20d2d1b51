// Faults that leave one node half working, and a balancer to put in front of it. A test and the benchmark `faults` share them.

import { freePorts } from "../../support/ports.js";
import type { Links } from "./links.js";
import type { Member } from "./member.js";

export interface Scene {
  readonly links: Links;
  readonly victim: Member;
  readonly others: readonly Member[];
}

export function holdDisk({ victim }: Scene): void {
  victim.holdDisk();
}

export function cutOutbound({ links, victim, others }: Scene): void {
  for (const { id } of others) links.rule(victim.id, id, { kind: "cut" });
}

export function cutOff(scene: Scene): void {
  cutOutbound(scene);
  for (const { id } of scene.others) scene.links.rule(id, scene.victim.id, { kind: "cut" });
}

/** Returns the address of a TCP balancer that sends each new connection to the node that `choose` returns. */
export async function openBalancer(links: Links, choose: () => Member | undefined): Promise<string> {
  const [port = 0] = await freePorts(1);
  await links.openBalancer(() => choose()?.listenPort ?? 0, { host: "127.0.0.1", port });
  return `127.0.0.1:${port}`;
}
