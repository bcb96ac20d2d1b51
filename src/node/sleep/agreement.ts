// How a leader finds out that its group may sleep, and has it do so. While it has heartbeats to send anyway, the answers say
// which members could sleep. When all could for an election timeout, its heartbeats ask them to. It sleeps last: what gets lost
// is asked again, and whatever happens meanwhile wakes the others with its next heartbeat.

import type { RawNode } from "../../core/raw-node.js";
import type { NodeId } from "../../core/types.js";
import type { Message } from "../../gen/eraftpb_pb.js";
import type { PeerLiveness } from "../ports.js";
import { encodeSleepRequest, READY, readAsleep, says } from "../signals.js";

export interface AgreementParts {
  readonly id: NodeId;
  readonly node: RawNode;
  readonly liveness: Pick<PeerLiveness, "isAlive">;
  readonly randomInt: (min: number, max: number) => number;
}

interface Round {
  readonly mark: Uint8Array;
  readonly number: number;
  readonly asleep: Set<NodeId>;
}

export class Agreement {
  #quietTicks = 0;
  #rounds = 0;
  #round: Round | undefined;
  /** Members whose last answer said that they could sleep. */
  readonly #ready = new Set<NodeId>();

  constructor(private readonly parts: AgreementParts) {}

  /** What heartbeats say at the moment; undefined: nothing but that the leader lives. */
  get mark(): Uint8Array | undefined {
    return this.#round?.mark;
  }

  /** Something has happened: members that sleep already wake with the next heartbeat. */
  reset(): void {
    this.#quietTicks = 0;
    this.#round = undefined;
  }

  /** To be called with each tick of a leader. `isIdle`: nothing is to be done on this node. */
  ticked(isIdle: boolean): void {
    if (!isIdle || !this.#mayAllSleep()) {
      this.reset();
      return;
    }
    this.#quietTicks += 1;
    if (this.#round !== undefined || this.#quietTicks < this.parts.node.raft.settings.electionTick) return;
    this.#rounds += 1;
    const number = this.#rounds;
    this.#round = {
      number,
      mark: encodeSleepRequest({ round: number, successor: this.#successor() }),
      asleep: new Set(),
    };
  }

  /** The answer to a heartbeat. Returns whether its sender sleeps, or could. */
  answered(message: Message): boolean {
    const { from } = message;
    const round = readAsleep(message);
    if (round === undefined && !says(message, READY)) {
      this.#ready.delete(from);
      return false;
    }
    this.#ready.add(from);
    if (round !== undefined && round === this.#round?.number) this.#round.asleep.add(from);
    return true;
  }

  /** All other members sleep. */
  get isComplete(): boolean {
    const { asleep } = this.#round ?? {};
    return asleep !== undefined && this.#mayAllSleep() && this.#alivePeers().every((id) => asleep.has(id));
  }

  /** The members that are alive are a quorum, and have the whole log. One that is dead makes itself heard when it comes back. */
  #mayAllSleep(): boolean {
    const { log, role, tracker } = this.parts.node.raft;
    if (role.kind !== "leader" || role.transferTarget !== undefined || role.reads.size > 0) return false;
    if (tracker.conf.voters.isJoint()) return false;
    // A process that shares no group with this one yet sends nothing by itself, so it would never count as alive.
    if (tracker.ids().some((id) => !tracker.isVoter(id) && tracker.get(id)?.matched === 0n)) return false;
    const alive = this.#alivePeers();
    return (
      tracker.hasQuorum(new Set([this.parts.id, ...alive])) &&
      alive.every((id) => {
        const peer = tracker.get(id);
        return (
          this.#ready.has(id) &&
          peer?.state === "Replicate" &&
          peer.matched === log.lastIndex() &&
          peer.committedIndex === log.committed
        );
      })
    );
  }

  /** The other members whose processes live. */
  #alivePeers(): readonly NodeId[] {
    const { id: self, node, liveness } = this.parts;
    return node.raft.tracker.ids().filter((id) => id !== self && liveness.isAlive(id));
  }

  /** By chance: so the groups of a process that is lost go to all others alike. */
  #successor(): NodeId {
    const { node, id: self, randomInt } = this.parts;
    const voters = this.#alivePeers().filter((id) => node.raft.tracker.isVoter(id));
    return voters[voters.length > 1 ? randomInt(0, voters.length) : 0] ?? self;
  }
}
