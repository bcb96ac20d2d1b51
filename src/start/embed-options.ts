// The options of `embedRaftNode`.

import type { Machine } from "../database/machine.js";
import type { MachineGroupOptions } from "../database/server/machine-group.js";
import type { TypedStateMachine } from "../database/typed-state-machine.js";
import type { StateMachine } from "../raft/runtime/ports/state-machine.js";
import type { GatewayPaths } from "../rpc/protocols/json-gateway.js";
import {
  GROUP_OPTION_NAMES,
  type GroupOptions,
  type SoleGroupOptions,
} from "../server/group/group-options.js";
import type { ProbePages } from "../server/http/operator-http.js";
import type { WebFiles } from "../server/http/web-files.js";
import { HOST_OPTION_NAMES, type HostOptions } from "../server/process/host-options.js";
import type { MembersOption } from "../server/process/node-options.js";

/**
 * The options of `embedRaftNode` for a state machine of your own. The node creates `log`, `snapshots` and the state
 * machine's folder in `dataDir`.
 */
export interface EmbedOptions<M extends StateMachine>
  extends Omit<HostOptions, "listen">,
    GroupOptions<M>,
    SoleGroupOptions<M> {
  /**
   * The HTTP/2 address for peers and clients. Default: this node's address in `members`. With `false`, the node does not listen:
   * pass its `adapterOptions()` to your own server.
   */
  readonly listen?: HostOptions["listen"] | undefined;
  /**
   * The members of a new cluster, including this node. The list must be the same on every member, and is only used while the data
   * folder is blank. If it is empty or absent, the node waits to be added to a running cluster.
   */
  readonly members?: MembersOption | undefined;
  /** Additional endpoints on the `http` listener: methods of `routes` as plain JSON under custom paths, and probe pages. */
  readonly gateway?: HttpGateway | undefined;
}

export const EMBED_OPTION_NAMES: readonly string[] = [
  ...HOST_OPTION_NAMES,
  ...GROUP_OPTION_NAMES,
  ...Object.keys({ members: true, gateway: true, storeRules: true, prometheus: true } satisfies Record<
    Exclude<keyof EmbedOptions<StateMachine>, keyof HostOptions | keyof GroupOptions<StateMachine>>,
    true
  >),
];

/** The options of `embedRaftNode` for a typed machine. */
export interface EmbedMachineOptions<M extends Machine>
  extends Omit<EmbedOptions<TypedStateMachine<M["types"]>>, keyof GroupOptions<StateMachine>>,
    MachineGroupOptions<M> {}

/** Additional HTTP endpoints, for clients that were written for another product's HTTP API. */
export interface HttpGateway {
  /** Maps each path to the method of `routes` that a POST to it calls. */
  readonly paths: GatewayPaths;
  /** Probe pages. Like `/readyz`, they are served on both listeners without authentication. */
  readonly probes: ProbePages;
  /** Static files for browsers, served only on `http`. They take precedence over those of the console. Default: none. */
  readonly files?: WebFiles | undefined;
}
