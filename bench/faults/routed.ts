// Runs a case on the nodes of the fault tests, each on its own host of a network that can lose packets.

import { join } from "node:path";
import { CLUSTER_ID } from "../../test/programs/jepsen/cluster.js";
import { Member } from "../../test/programs/jepsen/member.js";
import { words } from "../../test/support/words.js";
import { commandFile } from "../placement/nodes.js";
import type { Figures } from "./figures.js";
import type { Load } from "./load.js";
import { addressOf, Network, namespaceObstacle } from "./network.js";
import { type Bed, findRoles, observe, type Roles } from "./run.js";
import { waitFor } from "./waiting.js";

const IDS = [1, 2, 3];
const LISTEN_PORT = 7001;
const HTTP_PORT = 8001;

export interface RoutedScene extends Roles {
  readonly network: Network;
  readonly load: Load;
}

/** @param disturb injects the fault, and resolves when it has been repaired */
export function inNamespaces(disturb: (scene: RoutedScene) => Promise<Figures | undefined>): Bed {
  return {
    isolated: true,
    obstacle: namespaceObstacle,
    async run(dir) {
      const network = await Network.open();
      const members = IDS.map((id) => memberOn(network, id, dir));
      await Promise.all(members.map((member) => powerOn(network, member)));
      const roles = await findRoles(members);
      const endpoints = [roles.leader, ...roles.followers].map(({ address }) => address);
      return await observe(members, endpoints, (load) => disturb({ ...roles, network, load }));
    },
  };
}

export async function powerOff(network: Network, member: Member): Promise<void> {
  await network.unplug(member.id);
  await member.kill();
}

export async function powerOn(network: Network, member: Member): Promise<void> {
  await network.plugIn(member.id);
  await boot(member);
}

export async function boot(member: Member): Promise<void> {
  member.start();
  await waitFor(`node ${member.id} to listen`, () => member.isListening);
}

function memberOn(network: Network, id: number, parent: string): Member {
  const [host, dir] = [addressOf(id), join(parent, `node-${id}`)];
  const address = `${host}:${LISTEN_PORT}`;
  const members = IDS.map((each) => `${each}=${addressOf(each)}:${LISTEN_PORT}`).join(",");
  return new Member({
    id,
    main: commandFile(),
    isDatabase: true,
    dir,
    args: [
      ...words`--id ${id} --cluster-id ${CLUSTER_ID} --data ${dir} --members ${members} --insecure-peers`,
      ...words`--listen ${address} --advertise ${address} --http ${host}:${HTTP_PORT}`,
    ],
    host,
    listenPort: LISTEN_PORT,
    httpPort: HTTP_PORT,
    address,
    namesFile: join(parent, "names.json"),
    shim: undefined,
    wrapper: () => network.enter(id),
  });
}
