// Runs a case on the cluster of the fault tests, whose links are proxies on the loopback.

import { spawnSync } from "node:child_process";
import { Random } from "../../src/testing/time/random.js";
import { Cluster } from "../../test/programs/jepsen/cluster.js";
import { openBalancer, type Scene } from "../../test/programs/jepsen/scene.js";
import { canFindOwners } from "../../test/programs/jepsen/socket-owner.js";
import { commandFile } from "../placement/nodes.js";
import { Backends, openRequestBalancer } from "./balancers.js";
import type { Figures } from "./figures.js";
import type { Load } from "./load.js";
import { type Bed, findRoles, observe } from "./run.js";
import { sleepSeconds } from "./waiting.js";

interface LoopbackFault {
  /** It exceeds the aims, so that the repair cannot meet them. */
  readonly seconds: number;
  /** The client has its calls and streams on the victim. Default: the leader. */
  readonly victim?: "follower";
  /** The client reaches only a balancer of these. */
  readonly balanced?: "connections" | "requests";
  /** The part of the data folder that a fault of the disk affects. The empty path is all of it. */
  readonly faultyPath?: string;
  readonly inject: (scene: Scene, load: Load) => void | Promise<void>;
}

export function onLoopback(fault: LoopbackFault): Bed {
  return {
    isolated: false,
    obstacle() {
      if (!canFindOwners()) return "it needs Linux";
      const lacksCompiler = fault.faultyPath !== undefined && spawnSync("cc", ["--version"]).status !== 0;
      return lacksCompiler ? "it needs a C compiler" : undefined;
    },
    run: (dir) => run(dir, fault),
  };
}

async function run(
  dir: string,
  { seconds, victim: role, balanced, faultyPath, inject }: LoopbackFault,
): Promise<Figures> {
  const cluster = new Cluster({
    main: commandFile(),
    isDatabase: true,
    dir,
    random: new Random(1),
    usesDefaults: true,
    faultyPath,
  });
  if (faultyPath !== undefined && !cluster.canHoldDisks) throw new Error("disk-shim.c could not be compiled");
  await cluster.start(3);
  const { all, links } = cluster;
  const { leader, followers } = await findRoles(all);
  const victim = role === "follower" ? followers[0] : leader;
  const others = all.filter((member) => member !== victim);

  const backends = new Backends(victim, others);
  let endpoints = [victim, ...others].map(({ address }) => address);
  if (balanced !== undefined) {
    for (const { id } of all) links.rule("client", id, { kind: "reject" });
    const choose = () => backends.next();
    endpoints = [await (balanced === "requests" ? openRequestBalancer(choose) : openBalancer(links, choose))];
  }

  return await observe(all, endpoints, async (load) => {
    const injected = inject({ links, victim, others }, load);
    if (balanced !== undefined) backends.startBalancing();
    await Promise.all([injected, sleepSeconds(seconds)]);
    victim.resume();
    victim.releaseDisk();
    for (const from of all) for (const to of all) links.allow(from.id, to.id);
    return undefined;
  });
}
