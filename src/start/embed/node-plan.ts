// Validates the options of `embedRaftNode`, and derives what its steps need. It has no side effects.

import type { Machine } from "../../database/machine.js";
import { plainOptions } from "../../raft/core/plain-options.js";
import { invalid } from "../../raft/runtime/errors.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import { DEFAULT_LOGGER } from "../../raft/shared/default-logger.js";
import { AddressLogger } from "../../server/discovery/address-logger.js";
import type { GroupKind } from "../../server/group/kinds/group-kind.js";
import {
  type AddressList,
  newNodeId,
  readAddressList,
  usesAddresses,
  type WithAddresses,
} from "../../server/process/address-list.js";
import type { CheckedHostOptions } from "../../server/process/host-options.js";
import { type CheckedNodeOptions, checkNodeOptions } from "../../server/process/node-options.js";
import { chooseKind } from "../choose-kind.js";
import { EMBED_OPTION_NAMES, type EmbedMachineOptions, type EmbedOptions } from "../embed-options.js";

export type GivenEmbedOptions<M extends StateMachine> =
  | EmbedOptions<M>
  | EmbedMachineOptions<Machine>
  | WithAddresses<EmbedOptions<M>>
  | WithAddresses<EmbedMachineOptions<Machine>>;

export interface NodePlan<M extends StateMachine> {
  readonly kind: GroupKind<M>;
  readonly options: Omit<CheckedNodeOptions<EmbedOptions<M>>, "stateMachine">;
  readonly processOptions: CheckedHostOptions;
  /** Undefined unless the node finds its cluster by `addresses`. So is `addressLog`. */
  readonly list: AddressList | undefined;
  readonly addressLog: AddressLogger | undefined;
  /** Whether `addresses` stands beside an `id` without `members`, so that it was probably meant to apply. */
  readonly ignoresAddresses: boolean;
}

/** @throws RaftNodeError `invalidArgument` */
export function planNode<M extends StateMachine>(given: GivenEmbedOptions<M>): NodePlan<M> {
  const list = usesAddresses(given) ? readAddressList(given, invalid) : undefined;
  const plain = plainOptions(given, EMBED_OPTION_NAMES);
  const own = list && { id: newNodeId(), advertise: list.advertise, listen: plain.listen ?? list.advertise };
  // The signatures of `embedRaftNode` ensure that `routes` and `onOpen` fit the kind of group.
  const complete = { ...plain, ...own } as EmbedOptions<M>;
  const kind = chooseKind(complete, given.logger);
  const options = checkNodeOptions(complete);
  const { id, members } = options;
  const advertise = options.advertise ?? members.find((member) => member.id === id)?.address;
  const addressLog = list && new AddressLogger(options.logger ?? DEFAULT_LOGGER);
  const processOptions = {
    ...options,
    advertise,
    isAdvertiseFromMembers: advertise !== options.advertise,
    ...(list && { addressList: list, logger: addressLog }),
  };
  const ignoresAddresses = list === undefined && members.length === 0 && "addresses" in given;
  return { kind, options, processOptions, list, addressLog, ignoresAddresses };
}
