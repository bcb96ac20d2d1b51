// What a program says of the node that it embeds.

import type { Machine } from "../machine/machine.js";
import type { TypedStateMachine } from "../machine/typed-state-machine.js";
import type { StateMachine } from "../node/ports.js";
import type { GatewayPaths } from "../rpc/protocols/json-gateway.js";
import type { GroupOptions, SoleGroupOptions } from "./group/group-options.js";
import type { MachineGroupOptions } from "./group/machine-group.js";
import type { HostOptions } from "./host/host-options.js";
import type { ProbePages } from "./http/operator-http.js";
import type { WebFiles } from "./http/web-files.js";
import type { MembersOption } from "./node-options.js";

/** `log`, `snapshots` and the state machine's folder are made in `dataDir`. */
export interface EmbedOptions<M extends StateMachine>
  extends HostOptions,
    GroupOptions<M>,
    SoleGroupOptions<M> {
  /**
   * The members of a new cluster, this node among them, the same on each of them. Only looked at while the folder is blank.
   * Empty or absent: the node waits until it is added to a cluster that runs.
   */
  readonly members?: MembersOption | undefined;
  /** What `http` serves besides: methods of `routes` under paths of their own, in plain JSON, and pages for probes. */
  readonly gateway?: HttpGateway | undefined;
}

/** The options of `embedRaftNode` for a typed machine. */
export interface EmbedMachineOptions<M extends Machine>
  extends Omit<EmbedOptions<TypedStateMachine<M["types"]>>, keyof GroupOptions<StateMachine>>,
    MachineGroupOptions<M> {}

/** For programs that know another product's HTTP. */
export interface HttpGateway {
  /** Which method of `routes` a POST to a path calls. */
  readonly paths: GatewayPaths;
  /** Open to all, as `/readyz` is, on both listeners. */
  readonly probes: ProbePages;
  /** For browsers, on `http` alone. Default: none. */
  readonly files?: WebFiles | undefined;
}
