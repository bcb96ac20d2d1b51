// Gives a node's bootstrap guard the rules of the first election that its options ask for.

import type { RawNode } from "../../core/raw-node.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { RuntimeOptions } from "../runtime-options.js";
import type { NodeSettings } from "../settings.js";
import { BootstrapGuard, type BootstrapGuardParts } from "./bootstrap-guard.js";
import { FirstContacts } from "./first-contacts.js";
import { FirstElection } from "./first-election.js";

interface BootstrapContext extends Pick<NodeContext, "clock" | "logger"> {
  readonly options: Pick<
    RuntimeOptions,
    "id" | "log" | "formsWithAllVoters" | "fastFirstElection" | "preferredLeader"
  >;
  readonly settings: Pick<NodeSettings, "electionTimeoutMs">;
  readonly peers: Pick<Peers, "membership" | "hasRemoved">;
}

export function createBootstrapGuard(
  context: BootstrapContext,
  node: RawNode,
  send: BootstrapGuardParts["send"],
): BootstrapGuard {
  const { options, settings, peers } = context;
  const parts = { id: options.id, peers, electionTimeoutMs: settings.electionTimeoutMs };
  return new BootstrapGuard(context, {
    ...parts,
    node,
    log: options.log,
    send,
    firstContacts: options.formsWithAllVoters === true ? new FirstContacts(context, parts) : undefined,
    firstElection:
      options.fastFirstElection === true
        ? new FirstElection(node, peers, options.preferredLeader)
        : undefined,
  });
}
