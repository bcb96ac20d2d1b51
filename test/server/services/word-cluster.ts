// Three real nodes with a typed machine and an application's service. Clients reach each node through a link that a test can break.

import type { HandlerContext, ServiceImpl } from "@connectrpc/connect";
import { expect, onTestFinished } from "vitest";
import { z } from "zod";
import { commandOptions, defineMachine, forwardToLeader, type MachineGroup } from "../../../src/index.js";
import { addressesFor, startNode } from "../../support/nodes.js";
import { SERVERS } from "../../support/own-servers.js";
import { freePorts } from "../../support/ports.js";
import { relayTo } from "../../support/relay.js";
import { Topics } from "./own-service.js";

const machine = defineMachine({
  initial: (): { words: string[] } => ({ words: [] }),
  commands: {
    add: {
      input: z.string(),
      apply: ({ words }, word, { reject }) =>
        word.startsWith("!") ? reject("banned", "the word is banned", { word, since: 7n }) : words.push(word),
    },
  },
  queries: { words: ({ words }) => [...words] },
});

export type WordReplica = MachineGroup<typeof machine>;

export interface WordClusterOptions {
  readonly isMounted?: boolean;
  readonly isForwarded?: boolean;
  readonly forwarding?: "refuse";
  readonly allowedOrigins?: string[];
  /** Runs in `create` and `touch`, after their commands. */
  readonly afterCommands?: (replica: WordReplica, context: HandlerContext) => unknown;
}

export async function startWordCluster({
  isMounted,
  isForwarded,
  afterCommands,
  ...options
}: WordClusterOptions = {}) {
  const members = await addressesFor(3);
  /** The node of each run of `create` and `touch`. */
  const runs: bigint[] = [];
  /** The node of each run of `watch`. */
  const watches: bigint[] = [];
  const serviceOf = (replica: WordReplica): Partial<ServiceImpl<typeof Topics>> => {
    const addWords = async ({ value }: { value: string }, context: HandlerContext) => {
      runs.push(replica.node.id);
      const counts: number[] = [];
      for (const word of value.split(" "))
        counts.push(await replica.commands.add(word, commandOptions(context)));
      await afterCommands?.(replica, context);
      return { value: counts.join(" ") };
    };
    return {
      create: addWords,
      touch: addWords,
      async *watch({ value }, { signal }) {
        watches.push(replica.node.id);
        for await (const { index, input } of replica.changes({ after: BigInt(value), signal }))
          yield { value: `${index} ${input}` };
      },
      async *chat(requests) {
        yield* requests;
      },
    };
  };
  const nodes = await Promise.all(
    members.map(async (at) => {
      const replica = await startNode(at, {
        clusterId: "words",
        members,
        machine,
        shutdownGraceMs: 100,
        clients: "127.0.0.1:0",
        ...(isMounted === true && { listen: false }),
        ...options,
        routes: (own) => (router) =>
          router.service(Topics, isForwarded ? forwardToLeader(own, Topics, serviceOf(own)) : serviceOf(own)),
      });
      const server = isMounted
        ? await SERVERS.connectNodeAdapter(replica.adapterOptions(), replica.address.port)
        : undefined;
      onTestFinished(() => server?.close());
      const [port] = await freePorts(1);
      const link = await relayTo(server?.port ?? replica.clientsAddress?.port ?? 0, { port });
      return { id: at.id, replica, link };
    }),
  );
  await expect.poll(() => nodes.every(({ replica }) => replica.node.leaderId !== undefined)).toBe(true);
  const [leader, follower] = nodes.toSorted(
    (a, b) => Number(b.replica.node.isLeader) - Number(a.replica.node.isLeader),
  );
  if (leader === undefined || follower === undefined) throw new Error("there are three nodes");
  return { nodes, leader, follower, runs, watches, endpoints: nodes.map(({ link }) => link.address) };
}
