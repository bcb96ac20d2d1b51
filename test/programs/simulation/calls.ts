// Simulates client calls to node processes. Calls have latency, do not reach a frozen process, and may never get a response.

import { ServiceError } from "../../../src/raft/routing/errors.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { RaftNodeErrorCode } from "../../../src/raft/runtime/outcomes.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { Scheduler } from "../../../src/testing/time/scheduler.js";
import type { Host, Up } from "./host.js";
import { TornTransaction } from "./registers.js";

export type CallResult<T> =
  | { readonly kind: "ok"; readonly value: T }
  | {
      readonly kind: "refused";
      readonly code: RaftNodeErrorCode | ServiceError["reason"];
      readonly leaderHint: bigint | undefined;
      /** False if the write is certain never to be applied. */
      readonly mayBeApplied: boolean;
    }
  /** The outcome is unknown. */
  | { readonly kind: "lost" };

export interface CallWorld {
  readonly scheduler: Scheduler;
  readonly violated: (invariant: string, what: string) => void;
}

export function stackOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error);
}

/** The simulated calls are valid and small, so no fault explains the other reasons. */
export function mayFollowFault(reason: string | undefined): boolean {
  return reason !== "invalidArgument" && reason !== "tooLarge" && reason !== "internal";
}

export function callHost<T>(
  { scheduler, violated }: CallWorld,
  random: Random,
  host: Host,
  timeoutMs: number,
  run: (up: Up) => Promise<T>,
): Promise<CallResult<T>> {
  return new Promise((resolve) => {
    let open = true;
    const respond = (result: CallResult<T>): void => {
      if (!open) return;
      open = false;
      deadline.cancelled = true;
      scheduler.after(random.between(0.1, 2), undefined, () => resolve(result));
    };
    const deadline = scheduler.after(timeoutMs, undefined, () => {
      open = false;
      resolve({ kind: "lost" });
    });
    const { up } = host;
    if (up === undefined) {
      return respond({ kind: "refused", code: "notLeader", leaderHint: undefined, mayBeApplied: false });
    }
    scheduler.after(random.between(0.1, 2), up.process, () => {
      run(up).then(
        (value) => respond({ kind: "ok", value }),
        (error: unknown) => {
          if (error instanceof RaftNodeError && mayFollowFault(error.code)) {
            const { code, leaderHint, mayBeApplied } = error;
            respond({ kind: "refused", code, leaderHint, mayBeApplied });
          } else if (error instanceof ServiceError && mayFollowFault(error.reason)) {
            respond({ kind: "refused", code: error.reason, leaderHint: undefined, mayBeApplied: true });
          } else if (error instanceof TornTransaction) {
            violated("transactions are atomic", error.message);
          } else if (host.disk.hasCaused(error)) {
            respond({ kind: "lost" });
          } else {
            violated("calls fail only with documented errors", stackOf(error));
          }
        },
      );
    });
  });
}
