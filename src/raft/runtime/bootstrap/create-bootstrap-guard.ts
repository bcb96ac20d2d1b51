// Gives a node's bootstrap guard the rules of the first election that its options ask for.

import type { RawNode } from "../../core/raw-node.js";
import type { Peers } from "../membership/peers.js";
import type { NodeContext } from "../node-context.js";
import type { PeerTransport } from "../ports/transport.js";
import type { RuntimeOptions } from "../runtime-options.js";
import type { NodeSettings } from "../settings.js";
import { BootstrapGuard } from "./bootstrap-guard.js";
import { FirstContacts } from "./first-contacts.js";
import { FirstElection } from "./first-election.js";

interface BootstrapContext extends Pick<NodeContext, "clock" | "logger"> {
  readonly options: Pick<
    RuntimeOptions,
    "id" | "log" | "formsWithAllVoters" | "fastFirstElection" | "preferredLeader"
  >;
  readonly settings: Pick<NodeSettings, "electionTimeoutMs">;
  readonly peers: Pick<Peers, "membership" | "hasRemoved">;
  readonly transport: Pick<PeerTransport, "send">;
}

export function createBootstrapGuard(context: BootstrapContext, node: RawNode): BootstrapGuard {
  const { options, settings, peers, transport } = context;
  const parts = { id: options.id, peers, electionTimeoutMs: settings.electionTimeoutMs };
  return new BootstrapGuard(context, {
    ...parts,
    node,
    log: options.log,
    transport,
    firstContacts: options.formsWithAllVoters === true ? new FirstContacts(context, parts) : undefined,
    firstElection:
      options.fastFirstElection === true
        ? new FirstElection(node, peers, options.preferredLeader)
        : undefined,
  });
}
