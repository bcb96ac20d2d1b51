// The faults that matter to leases, and that the simulator for users lacks. Each repairs its damage.

import { REQUEST_MARK } from "../../../../../src/database/engine/requests/proposals.js";
import {
  encodeCommand,
  Outcome,
  outcomeText,
  SESSION_ID_BYTES,
} from "../../../../../src/database/ledger/entry-format.js";
import { LEASE_COMMAND } from "../../../../../src/database/protocol/leases/lease-id.js";
import { encodeValue } from "../../../../../src/database/protocol/values/plain-data.js";
import { MessageType } from "../../../../../src/gen/eraftpb_pb.js";
import { delay } from "../../../../../src/util/delay.js";
import { ignoreOutage } from "../outages.js";
import { type Holder, ignoreRefusal, MAX_TTL_MS } from "./holder.js";
import { HolderMachine } from "./holder-machine.js";
import { MAX_NODE_RATE } from "./judge.js";
import { type LeaseParts, Link } from "./link.js";
import type { LeaseNode } from "./nodes.js";
import { TABLE } from "./registry.js";

const RECENT_GRANTS = 15;

export class LeaseFaults {
  #requests = 0;

  constructor(private readonly parts: LeaseParts) {}

  /** These belong in the lane of the network's faults, which would otherwise heal them early. */
  get ofNetwork(): (() => Promise<void>)[] {
    const { world } = this.parts;
    return [
      () => world.run(this.#freezeLeader({ isCutOff: true })),
      () => world.run(this.#freezeLeader({ isCutOff: false })),
      () => world.run(this.#dropAppends()),
    ];
  }

  /** A node's clock that is slow or stopped only delays expiries, so it needs no limit. */
  async skewClock(): Promise<void> {
    const { world, random } = this.parts;
    await this.#wait(0, 4_000);
    const node = this.#victim();
    if (node === undefined) return;
    const rate = random.pick([0, 0.5, MAX_NODE_RATE, MAX_NODE_RATE, MAX_NODE_RATE]);
    world.note(node.process.name, `its clock runs at ${rate}`);
    world.count(rate === 0 ? "stopped clock" : "skewed clock");
    node.clock.setRate(rate);
    await this.#wait(500, 6_000);
    node.clock.setRate(1);
  }

  async disturb({ name, machine, link }: Holder): Promise<void> {
    const { world, random } = this.parts;
    await this.#wait(1_000, 8_000);
    const durationMs = random.between(100, 1.5 * MAX_TTL_MS);
    const fault = random.pick(["pause", "wrong clock", "cut link", "slow link"]);
    world.note(name, `has a ${fault} for ${durationMs.toFixed(0)} ms`);
    if (fault === "pause") return machine.pause(durationMs);
    if (fault === "wrong clock") return machine.disturbClock(durationMs);
    if (fault === "cut link") link.isCut = true;
    else link.delayedShare = random.pick([0.3, 1]);
    await delay(world.clock, durationMs);
    link.isCut = false;
    link.delayedShare = 0;
  }

  /** Sends the request of a former leader whose countdown has run out. The lessor forwards none, but safety must not rest on that. */
  async forwardExpiry(): Promise<void> {
    const { world, random, nodes, judge } = this.parts;
    await this.#wait(500, 5_000);
    if (nodes.running.length === 0 || judge.live.length === 0) return;
    this.#requests += 1;
    const id = {
      session: String(this.#requests).padStart(SESSION_ID_BYTES),
      sequence: 1n,
      finishedBelow: 1n,
      knownRevision: 0n,
      parsedBy: REQUEST_MARK,
    };
    const input = encodeValue({ table: TABLE, ...random.pick(judge.live), reason: "expired" });
    const request = encodeCommand(id, world.now, "", LEASE_COMMAND, input);
    const result = await random.pick(nodes.running).replica.propose(request).catch(ignoreOutage);
    if (result !== undefined && outcomeText(result)[0] === Outcome.rejected) world.count("needless expiry");
  }

  /**
   * A leader that is only cut off steps down before its successor can expire a lease. One that was also frozen still believes that
   * it leads, and finds renewals waiting.
   */
  async #freezeLeader({ isCutOff }: { readonly isCutOff: boolean }): Promise<void> {
    const { world, nodes } = this.parts;
    const node = this.#victim();
    if (node === undefined) return;
    const { process, replica } = node;
    world.note(process.name, isCutOff ? "is frozen and cut off" : "is frozen");
    if (isCutOff) world.network.isolate(replica.id);
    process.freeze();
    await this.#wait(isCutOff ? MAX_TTL_MS : 200, 2 * MAX_TTL_MS);
    world.note(process.name, "resumes");
    if (nodes.leaders.length > 1) world.count("resumed former leader");
    process.resume();
    const healing = this.#wait(50, 1_500).then(() => world.network.heal());
    await Promise.all([healing, this.#renewRecentLeases(node)]);
  }

  /** Asks a node about leases that were granted, ended or replaced without its knowledge. The link has the responses judged. */
  async #renewRecentLeases(node: LeaseNode): Promise<void> {
    const { world, random, judge } = this.parts;
    const link = new Link(new HolderMachine("late holder", world, random), this.parts, node);
    const leases = judge.grants.slice(-RECENT_GRANTS);
    const renewals = [link.renewBatch(leases, {}), ...leases.map((lease) => link.renew(lease, {}))];
    await Promise.all(renewals.map((renewal) => renewal.catch(ignoreRefusal)));
  }

  /** Ends stay in flight, while heartbeats still confirm the leader. */
  async #dropAppends(): Promise<void> {
    const { world } = this.parts;
    world.note("network", "drops appends");
    world.network.filter = ({ msgType }) => msgType !== MessageType.MsgAppend;
    await this.#wait(500, 3_000);
    world.network.heal();
    world.note("network", "healed");
  }

  /** Returns a leader if there is one. */
  #victim(): LeaseNode | undefined {
    const { nodes, random } = this.parts;
    return random.shuffled(nodes.leaders)[0] ?? random.shuffled(nodes.running)[0];
  }

  #wait(minMs: number, maxMs: number): Promise<void> {
    const { world, random } = this.parts;
    return delay(world.clock, random.between(minMs, maxMs));
  }
}
