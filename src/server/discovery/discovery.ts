// Takes a node that has only a list of addresses from an empty folder to a vote: it forms a cluster with the others, or joins the
// one that exists. Every round starts from what is on disk, so it continues after any crash. See docs/decisions/0051.

import { create } from "@bufbuild/protobuf";
import { type NodeDescription, NodeDescriptionSchema } from "../../gen/service_pb.js";
import type { NodeId } from "../../raft/core/types.js";
import { BOOTSTRAP_INDEX, isVoter } from "../../raft/runtime/membership/membership.js";
import type { Clock, Logger } from "../../raft/runtime/ports.js";
import { delay } from "../../util/delay.js";
import { canonicalAddress, isSameAddress } from "../../util/same-address.js";
import { messageOf } from "../../util/thrown.js";
import { founderAddress, obstaclesToForming, type Sighting } from "./forming.js";
import { MissingMembers } from "./missing-members.js";
import type { DiscoveringNode, DiscoveryPeers, JoinRecord, Wait } from "./ports.js";
import { WaitLog } from "./wait-log.js";

export interface DiscoveryOptions {
  readonly node: DiscoveringNode;
  /** The address that this node advertises, which is one of `addresses`. */
  readonly address: string;
  readonly addresses: readonly string[];
  readonly peers: DiscoveryPeers;
  readonly record: JoinRecord;
  readonly clock: Clock;
  readonly logger: Logger;
}

const ROUNDS_PER_ELECTION_TIMEOUT = 4;
const STARTING: Wait = { reason: "this node is looking for its cluster", isProgressing: true };
/** As soon as there is a majority, the leader replaces the members at whose addresses empty nodes run. */
const WITH_FOLDERS = "with their data folders (first stop every empty node whose folder will return)";
const WITHOUT_MAJORITY = `if that lasts, start a majority of its voters ${WITH_FOLDERS}, or else recover it (docs/recovery.md)`;

export class Discovery {
  readonly #options: DiscoveryOptions;
  readonly #waitLog: WaitLog;
  readonly #missingMembers: MissingMembers;
  /** The latest node of an existing cluster that this one has met. It need not be listed, because the list may be stale. */
  #contact: string | undefined;
  #recording: Promise<void> | undefined;
  #founderId: NodeId = 0n;
  #isForming = false;
  #rounds = 0;

  constructor(options: DiscoveryOptions) {
    const { node, record, clock, logger } = options;
    this.#options = options;
    this.#contact = record.address;
    this.#waitLog = new WaitLog(node, clock, logger);
    this.#missingMembers = new MissingMembers(node, (address) => this.#visit(address));
    if (!this.#hasMembership || (node.isMember && record.address !== undefined))
      this.#waitLog.report(STARTING);
  }

  /** Call it once the node can be reached. Resolves when the signal has aborted and the last round has ended. */
  async run(signal: AbortSignal): Promise<void> {
    const { node, clock } = this.#options;
    for (; !signal.aborted; this.#rounds += 1) {
      const wait = await this.#round(signal).catch((error: unknown): Wait => ({ reason: messageOf(error) }));
      if (!signal.aborted) this.#waitLog.report(wait);
      await delay(clock, node.electionTimeoutMs / ROUNDS_PER_ELECTION_TIMEOUT, signal);
    }
    node.reportWaiting(undefined);
  }

  describe(): NodeDescription {
    const { node, address, addresses } = this.#options;
    return create(NodeDescriptionSchema, {
      id: node.id,
      address,
      addresses: [...addresses],
      empty: !this.#hasMembership && !this.#isForming && this.#contact === undefined,
      hasData: node.commit > BOOTSTRAP_INDEX,
      founderId: this.#founderId,
      leaderAddress: node.leaderAddress ?? "",
      bootstrapId: node.membership.bootstrapId ?? 0n,
    });
  }

  /** Takes note of another node, whichever side has opened the connection. */
  meet({ address, hasData, bootstrapId }: NodeDescription): void {
    if (!hasData) return;
    this.meetCluster(address);
    const own = this.#options.node.membership.bootstrapId ?? 0n;
    if (own !== 0n && bootstrapId !== 0n && own !== bootstrapId) this.#waitLog.reportTwin(address);
  }

  /** Takes note that the node at this address belongs to a cluster with this node's cluster id. */
  meetCluster(address: string): void {
    if (this.#hasMembership || this.#isForming) return;
    this.#contact = address;
    // The next round reports a failure, and retries.
    this.#recordContact(address).catch(() => {});
  }

  get #hasMembership(): boolean {
    return this.#options.node.membership.voters.length > 0;
  }

  async #round(signal: AbortSignal): Promise<Wait | undefined> {
    const { node, record } = this.#options;
    if (!this.#hasMembership) return this.#findCluster();
    if (!node.isMember) return undefined;
    const emptied = this.#missingMembers.call();
    if (emptied.length > 0 && node.leaderAddress === undefined) {
      const loss = `the data folders of the members at ${emptied.join(", ")} are lost or not mounted`;
      return { reason: `the cluster has no leader, and ${loss}: ${WITHOUT_MAJORITY}` };
    }
    if (record.address === undefined) return undefined;
    if (!isVoter(node.membership, node.id)) return this.#askForVote(signal);
    await record.clear();
    return undefined;
  }

  async #findCluster(): Promise<Wait | undefined> {
    const { address, addresses, record } = this.#options;
    if (this.#contact !== undefined) await this.#recordContact(this.#contact);
    const targets = new Set([...addresses, this.#contact ?? address].map(canonicalAddress));
    targets.delete(canonicalAddress(address));
    const others = await Promise.all([...targets].map((target) => this.#visit(target)));
    if (this.#hasMembership) return STARTING;
    if (record.address !== undefined) return this.#join(others, record.address);
    return this.#contact === undefined ? this.#form(others) : this.#findCluster();
  }

  /** Runs without a pause up to `initialize`, so that no call of a cluster can come in between. */
  async #form(others: readonly Sighting[]): Promise<Wait | undefined> {
    const { node, address, addresses, logger } = this.#options;
    const founder = founderAddress(addresses);
    const isFounder = isSameAddress(founder, address);
    this.#founderId = isFounder
      ? node.id
      : (others.find((other) => other.address === founder)?.node?.id ?? 0n);
    const obstacles = obstaclesToForming(this.describe(), others);
    if (obstacles.length > 0) {
      const rule = "a cluster forms only when every listed node responds that it is empty";
      return { reason: `${rule}; this node waits for ${obstacles.join(", ")}` };
    }
    if (!isFounder)
      return { reason: `all nodes are empty; this node waits for ${founder} to form the cluster` };
    // The list may be stale, so the members of an earlier cluster get one election timeout to call.
    if (this.#rounds < ROUNDS_PER_ELECTION_TIMEOUT) return STARTING;
    const members = [{ id: node.id, address }, ...others.flatMap((other) => other.node ?? [])];
    this.#isForming = true;
    try {
      await node.initialize(members.map(({ id, address }) => ({ id, address })));
    } finally {
      this.#isForming = false;
    }
    logger.info({ addresses }, "formed a new cluster, because all listed nodes are empty");
    node.campaign();
    return undefined;
  }

  async #join(others: readonly Sighting[], contact: string): Promise<Wait> {
    const { node, peers } = this.#options;
    const leader = others.map((other) => other.node?.leaderAddress).find(Boolean);
    // Only a member gets a term. If it asked again, it would undo its removal.
    const wasAdded = node.term > 0n;
    // The leader's address arrives only with that state.
    if (wasAdded && node.leaderId !== undefined)
      return { reason: "this node was added, and waits for the state of its leader", isProgressing: true };
    if (leader === undefined) {
      const hasResponded = others.some((other) => other.node?.hasData === true);
      const problem = hasResponded ? `it has no leader: ${WITHOUT_MAJORITY}` : describeSilence(others);
      return { reason: `this node waits to join the cluster that it has met at ${contact}, but ${problem}` };
    }
    if (wasAdded)
      return {
        reason: `the leader at ${leader} has stopped calling this node; if it was removed, delete its data folder to add it again`,
      };
    return this.#ask(leader, "added", () => peers.join(leader, this.describe()));
  }

  async #askForVote(signal: AbortSignal): Promise<Wait> {
    const { node, peers } = this.#options;
    // The leader sees only that the log has arrived. A read also waits until it has been applied.
    const hasCaughtUp = await node.readIndex({ signal, deadlineMs: node.electionTimeoutMs }).then(
      () => true,
      () => false,
    );
    const leader = node.leaderAddress;
    if (leader === undefined)
      return { reason: `this node is a learner, and its cluster has no leader: ${WITHOUT_MAJORITY}` };
    if (!hasCaughtUp) return { reason: "this node is a learner until it has caught up", isProgressing: true };
    return this.#ask(leader, "promoted", () => peers.promote(leader, node.id));
  }

  async #ask(leader: string, change: "added" | "promoted", call: () => Promise<void>): Promise<Wait> {
    try {
      await call();
      return { reason: `the leader at ${leader} has ${change} this node`, isProgressing: true };
    } catch (error) {
      return { reason: `the leader at ${leader} has not ${change} this node: ${messageOf(error)}` };
    }
  }

  async #recordContact(address: string): Promise<void> {
    const { record } = this.#options;
    if (record.address !== undefined) return;
    this.#recording ??= record.save(address).finally(() => {
      this.#recording = undefined;
    });
    await this.#recording;
  }

  async #visit(address: string): Promise<Sighting> {
    try {
      const node = await this.#options.peers.discover(address, this.describe());
      this.meet(node);
      if (isSameAddress(node.address, address)) return { address, node };
      return { address, problem: `the node there advertises ${node.address}` };
    } catch (error) {
      return { address, problem: messageOf(error) };
    }
  }
}

/** The nodes with data may run well and only refuse this node, so the advice must not suggest that the data is lost. */
function describeSilence(others: readonly Sighting[]): string {
  const causes = others.map(
    (other) => `${other.address} (${other.node === undefined ? other.problem : "it has no data"})`,
  );
  return `no node with its data responds: ${causes.join(", ")}; start those nodes ${WITH_FOLDERS}, or remove that cause (docs/troubleshooting.md)`;
}
