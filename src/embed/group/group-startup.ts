// What every step of opening a group has at hand.

import type { GroupId } from "../../core/types.js";
import type { InitialMember } from "../../node/membership/initialize.js";
import type { Logger, StateMachine } from "../../node/ports.js";
import type { Cleanup } from "../cleanup.js";
import type { HostProcess } from "../host/host-process.js";
import type { GroupSettings } from "./group-options.js";

export interface GroupStartup<M extends StateMachine> {
  readonly id: GroupId;
  readonly host: HostProcess;
  readonly options: GroupSettings<M>;
  readonly begin: GroupBootstrap;
  readonly logger: Logger;
  /** Steps add what undoes them, and leaves the other groups alone. */
  readonly cleanup: Cleanup;
}

/** What a group begins with, the same on each of its members. Only looked at while its log is blank. */
export interface GroupBootstrap {
  /** Empty: it waits until the leader brings it in. */
  readonly members: readonly InitialMember[];
  /** The body of a snapshot, as the state machine restores it. Default: a blank state. */
  readonly state?: SnapshotBody | undefined;
  /** What members compare to know that they have the same `state`. Default: its digest. */
  readonly stateId?: string | undefined;
}

export type SnapshotBody = Uint8Array | Iterable<Uint8Array> | AsyncIterable<Uint8Array>;
