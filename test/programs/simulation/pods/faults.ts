// What can happen to pods. Some faults take several steps, because chance alone would rarely line them up.

import { MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type { Deployment } from "./deployment.js";
import type { Folder, Pod } from "./pod.js";

type Fault = (deployment: Deployment, pod: Pod) => unknown;

const MAX_DOWN_MS = 3_000;
/** An empty node is added within this time, unless another fault prevents it. */
export const JOIN_MS = 3_000;

/** A silent voter that is not listed is reported within this time. */
const REPORT_MS = 15_000;

async function restart(
  deployment: Deployment,
  pod: Pod,
  folder: Folder | undefined,
  list?: readonly Pod[],
): Promise<void> {
  if (folder !== pod.folder && !deployment.mayLose(pod)) return;
  pod.mount(folder);
  await deployment.pause(deployment.random.between(0, MAX_DOWN_MS) * deployment.random.float());
  await deployment.start(pod, list);
}

export async function startAll(deployment: Deployment): Promise<void> {
  for (const pod of deployment.deployed) await deployment.start(pod);
}

/** Gives the newest list to most pods, one after the other, and sometimes leaves them alone afterwards. */
async function rollOut(deployment: Deployment): Promise<void> {
  const { deployed, random } = deployment;
  for (const pod of deployed) if (random.chance(0.8)) await restart(deployment, pod, pod.folder, deployed);
  if (random.chance(0.3)) await deployment.pause(REPORT_MS);
}

function heal(deployment: Deployment): void {
  deployment.changeNetwork((network) => network.heal());
}

function wipe(deployment: Deployment, pod: Pod): Promise<void> {
  return restart(deployment, pod, undefined);
}

/** The leader has noticed that the first pod is down, but not yet that the others are, when the first returns empty. */
async function wipeDuringOutage(deployment: Deployment, pod: Pod): Promise<void> {
  if (!deployment.mayLose(pod)) return;
  pod.mount();
  await deployment.pause(MAX_DOWN_MS);
  for (const { pod: other, node } of deployment.runs) if (!node.isLeader) other.stop();
  await deployment.pause(1);
  await deployment.start(pod);
}

/** Wipes the pod, and keeps one kind of message from the node that it then runs. */
async function joinWithout(deployment: Deployment, pod: Pod, dropped: MessageType): Promise<void> {
  await wipe(deployment, pod);
  const { id } = pod.folder;
  deployment.changeNetwork((network) => {
    network.filter = ({ msgType, to }) => {
      const isDropped = msgType === dropped && to === id;
      if (isDropped) deployment.judge.count(`dropped ${MessageType[dropped]}`);
      return !isDropped;
    };
  });
  await deployment.pause(JOIN_MS);
}

/** All pods are restarted afterwards, so that they forget the removal. */
async function remove(deployment: Deployment, { run }: Pod): Promise<void> {
  const { world, judge, runs } = deployment;
  const leader = runs.find(({ node }) => node.isLeader);
  // A node that has never heard from the cluster is still an empty folder, which may join.
  if (leader === undefined || run === undefined || run.node.durableTerm === 0n) return;
  judge.dismissed.add(run.node.id);
  await world.run(
    leader.node.removeNode(run.node.id).then(
      () => judge.count("removed"),
      () => {},
    ),
  );
  await deployment.pause(500);
  await world.run(Promise.allSettled(runs.map(({ node }) => node.takeSnapshot())));
  deployment.stopAll();
  await startAll(deployment);
}

/** A fault that is listed twice is drawn twice as often. */
export const FAULTS: readonly (readonly [name: string, inject: Fault])[] = [
  ...Array.from({ length: 3 }, () => ["all start", startAll] as const),
  ...Array.from({ length: 3 }, () => ["heal", heal] as const),
  ...Array.from({ length: 2 }, () => ["wipe", wipe] as const),
  ["wipe during an outage", wipeDuringOutage],
  ["stop", (_, pod) => pod.stop()],
  ["restart", (deployment, pod) => restart(deployment, pod, pod.folder)],
  [
    "volume swap",
    (deployment, pod) => {
      const { folder, unmounted } = pod;
      if (deployment.mayLose(pod)) pod.unmounted = unmounted === undefined ? folder : undefined;
      return restart(deployment, pod, unmounted);
    },
  ],
  [
    "stale list",
    (deployment, pod) => {
      const { deployed, random } = deployment;
      const size = random.int(deployed.indexOf(pod), deployed.length) + 1;
      return restart(deployment, pod, pod.folder, deployed.slice(0, size));
    },
  ],
  [
    "wipe of the first pod, which lists only itself",
    (deployment) => {
      const list = deployment.deployed.slice(0, 1);
      return Promise.all(list.map((first) => restart(deployment, first, undefined, list)));
    },
  ],
  ["growth", (deployment) => deployment.grow()],
  [
    "fewer replicas",
    (deployment) => {
      deployment.shrink();
      return rollOut(deployment);
    },
  ],
  [
    "new address",
    async (deployment, pod) => {
      await deployment.reschedule(pod);
      await rollOut(deployment);
    },
  ],
  ["new deployment", (deployment) => deployment.startOver()],
  ["removal", remove],
  ["join without entries", (deployment, pod) => joinWithout(deployment, pod, MessageType.MsgAppend)],
  [
    "removal before the first snapshot",
    async (deployment, pod) => {
      await joinWithout(deployment, pod, MessageType.MsgSnapshot);
      await remove(deployment, pod);
    },
  ],
  [
    "partition",
    (deployment) =>
      deployment.changeNetwork((network) => {
        network.cutOff = new Set(network.pods.filter(() => deployment.random.chance(0.35)));
      }),
  ],
  [
    "wrong name",
    (deployment, { address }) =>
      deployment.changeNetwork(({ wrongNames, pods }) =>
        wrongNames.set(address, deployment.random.pick(pods)),
      ),
  ],
];
