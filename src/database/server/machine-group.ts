// The interface and the options of a group that runs a typed machine.

import type { ConnectRouter } from "@connectrpc/connect";
import { plainOptions } from "../../raft/core/plain-options.js";
import type { RaftGroup } from "../../server/embedded-node.js";
import { GROUP_OPTION_NAMES, type GroupOptions } from "../../server/group/group-options.js";
import { Machine } from "../machine.js";
import type { DatabaseMethods, Replica } from "../replica/replica.js";
import type { TableScanner } from "../replica/table-scan.js";
import type { TypedStateMachine } from "../typed-state-machine.js";
import { checkExposure, type ExposeConfig, refuseStrayHook, withInheritedHook } from "./exposed/exposure.js";

/** A group that runs a typed machine: the typed API together with the node, its metrics and the rest of `RaftGroup`. */
export interface MachineGroup<M extends Machine = Machine>
  extends RaftGroup<TypedStateMachine<M["types"]>>,
    Replica<M>,
    TableScanner<M> {
  /** Resolves when a backfill of a database has visited every row, and this node has applied that. */
  readonly waitForBackfill: DatabaseMethods<M>["waitForBackfill"];
}

/** The options of one Raft group that runs a typed machine. */
export interface MachineGroupOptions<M extends Machine = Machine>
  extends Omit<
    GroupOptions<TypedStateMachine<M["types"]>>,
    "stateMachine" | "routes" | "onOpen" | "ownRequestIds"
  > {
  /** The result of `defineDatabase`, `defineMachine` or `defineDurableMachine`. */
  readonly machine: M;
  /** The commands, queries and tables that other programs may reach with `connectDatabase`. Default: none. */
  readonly expose?: NoInfer<ExposeConfig<M>> | undefined;
  /** Your own Connect services, which are served on the node's listeners. Like `expose`, they limit what callers can reach. */
  readonly routes?: ((replica: MachineGroup<M>) => (router: ConnectRouter) => void) | undefined;
  /** Called each time the group has been opened in this process, for example to register `whileLeader` tasks. */
  readonly onOpen?: ((replica: MachineGroup<M>) => void) | undefined;
}

/** Moves the options `machine` and `expose` of a host into the options of each of its groups. */
export function withGroupMachine(options: {
  readonly group?: unknown;
  readonly machine?: unknown;
  readonly expose?: unknown;
}): object {
  const { machine, expose, group = machine === undefined ? undefined : () => ({}) } = options;
  if (typeof group !== "function" || (machine === undefined && !expose)) return options;
  // A mistake must fail the start, although the host may have no group yet.
  if (expose && machine instanceof Machine) checkExposure(expose, machine);
  refuseStrayHook(options);
  const inherited = machine === undefined ? {} : { machine, expose };
  return {
    ...options,
    group: (...args: unknown[]): object => {
      const own = plainOptions(group(...args), GROUP_OPTION_NAMES);
      refuseStrayHook(own, expose);
      const merged = { ...inherited, ...own };
      return { ...merged, expose: withInheritedHook(merged.expose, expose) };
    },
  };
}
