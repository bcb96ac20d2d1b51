// The RPCs that compare, inspect and rebuild the state of a replica.

import { create } from "@bufbuild/protobuf";
import type { ServiceImpl } from "@connectrpc/connect";
import {
  type InspectStateResponse,
  InspectStateResponseSchema,
  type RaftAdminService,
} from "../../gen/raftnode/admin_pb.js";
import {
  type CompareStatesResponse,
  CompareStatesResponseSchema,
  type RaftMetricsService,
  type StateAgreement as StateAgreementMessage,
  StateAgreementSchema,
} from "../../gen/raftnode/metrics_pb.js";
import { ServiceError } from "../../raft/routing/errors.js";
import { BUCKETS } from "../../raft/runtime/comparison/inspection.js";
import type { StateComparison } from "../../raft/runtime/comparison/verdict.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import type { NodeInternals } from "../../raft/runtime/node-internals.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { StateAgreement } from "../../raft/runtime/status/status.js";
import { Wakeup } from "../../util/wakeup.js";
import type { LeaderCalls } from "./leader/leader-calls.js";
import { LONG_WORK_BUDGET } from "./snapshot-download.js";
import { StreamLimit } from "./stream-limit.js";

/** The part of a RaftNode that these RPCs use. Without it, they fail with `unsupported`. */
export type ComparedNode = Partial<Pick<RaftNode, "compareStates" | "rebuildState">>;

interface InspectedNode extends ComparedNode {
  /** @internal */
  readonly internals: Partial<Pick<NodeInternals, "inspectState">>;
}

const MAX_INSPECTIONS = 4;

export function compareStatesCall(
  node: ComparedNode,
  calls: LeaderCalls,
): ServiceImpl<typeof RaftMetricsService>["compareStates"] {
  return (_, context) =>
    calls.own(
      context,
      async (options) => comparisonMessage(await (node.compareStates?.(options) ?? unsupported())),
      LONG_WORK_BUDGET,
    );
}

export function stateRepairCalls(
  node: InspectedNode,
  calls: LeaderCalls,
): Pick<ServiceImpl<typeof RaftAdminService>, "inspectState" | "rebuildState"> {
  const limit = new StreamLimit(
    MAX_INSPECTIONS,
    () => new RaftNodeError("inboxFull", `${MAX_INSPECTIONS} inspections of the state are open on this node`),
  );
  return {
    inspectState: ({ buckets }, context) =>
      calls.stream(context, (signal) => limit.run(inspect(node, buckets, signal))),
    rebuildState: ({ force }, context) =>
      calls.own(
        context,
        async (options) => {
          const { rebuilt, comparison } = await (node.rebuildState?.({ ...options, force }) ?? unsupported());
          return { rebuilt, comparison: comparisonMessage(comparison) };
        },
        LONG_WORK_BUDGET,
      ),
  };
}

export function agreementMessage(agreement: StateAgreement): StateAgreementMessage {
  const { agreedIndex, divergedIndex = 0n, disputedIndex = 0n, quarantined, forked } = agreement;
  return create(StateAgreementSchema, { agreedIndex, divergedIndex, disputedIndex, quarantined, forked });
}

/** A slow client gets only the latest scan. */
async function* inspect(
  node: InspectedNode,
  buckets: readonly number[],
  signal: AbortSignal,
): AsyncGenerator<InspectStateResponse> {
  if (buckets.some((bucket) => bucket >= BUCKETS)) throw invalid(`buckets must be below ${BUCKETS}`);
  const wakeup = new Wakeup();
  const wake = (): void => wakeup.wake();
  let latest: InspectStateResponse | undefined = create(InspectStateResponseSchema);
  const onScan = (found: InspectStateResponse): void => {
    latest = found;
    wake();
  };
  const cancel = node.internals.inspectState?.({ buckets: new Set(buckets), onScan }) ?? unsupported();
  signal.addEventListener("abort", wake);
  try {
    while (!signal.aborted) {
      const found: InspectStateResponse | undefined = latest;
      latest = undefined;
      if (found === undefined) await wakeup.wait();
      else yield found;
    }
  } finally {
    signal.removeEventListener("abort", wake);
    cancel();
  }
}

function comparisonMessage({ index, majority, differing }: StateComparison): CompareStatesResponse {
  return create(CompareStatesResponseSchema, { index, majority: [...majority], differing: [...differing] });
}

function unsupported(): never {
  throw new ServiceError("unsupported", "this node does not compare its state with other replicas");
}
