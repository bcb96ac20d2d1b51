// A process with an embedded node, whose only command computes for as long as its caller asks.

import { z } from "zod";
import { defineMachine, embedRaftNode } from "../../src/index.js";
import { ownSettings, serveCalls } from "../bench-process.js";
import { type NodeSettings, PATIENT } from "../service/processes.js";
import {
  capacityOf,
  type Overload,
  outcomeOf,
  overloadWith,
  queryDuring,
  type Send,
  type Tally,
  type WriteFigures,
} from "./load.js";

type Call<Args, Response> = { args: Args; response: Response };

export type OverloadCalls = {
  readonly status: Call<object, { isLeader: boolean; term: number }>;
  readonly capacity: Call<{ handlerMs: number }, number>;
  readonly write: Call<Overload & { handlerMs: number }, WriteFigures>;
  readonly query: Call<Overload, Tally>;
};

const machine = defineMachine({
  initial: () => ({ count: 0 }),
  commands: {
    work: {
      input: z.number(),
      apply(state, handlerMs) {
        for (const endMs = performance.now() + handlerMs; performance.now() < endMs;);
        state.count += 1;
      },
    },
  },
  queries: { count: ({ count }) => count },
});

export async function runOverloadNode(): Promise<void> {
  const { commands, queries, node } = await embedRaftNode({ ...ownSettings<NodeSettings>().node, machine });
  const work = (handlerMs: number): Send => {
    return (deadlineMs) => outcomeOf(commands.work(handlerMs, { deadlineMs }));
  };
  serveCalls<OverloadCalls>({
    status: async () => {
      await queries.count(undefined, PATIENT);
      return { isLeader: node.isLeader, term: Number(node.term) };
    },
    capacity: ({ handlerMs }) => capacityOf(work(handlerMs), handlerMs > 0 ? 32 : 256),
    write: (overload) => overloadWith(work(overload.handlerMs), overload),
    query: (overload) =>
      queryDuring((deadlineMs) => outcomeOf(queries.count(undefined, { deadlineMs })), overload),
  });
}
