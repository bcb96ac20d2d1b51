// A group of real nodes in which a feature can be paused halfway by delaying messages, disks or state machines. Callers keep
// working and record their results.

import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { Callers } from "../../../support/node-callers.js";
import { ELECTION_MS, Group, type Station, TICK_MS } from "../../../support/node-harness.js";
import type { NotebookMachine } from "../../../support/node-machine.js";

const VOTERS: readonly NodeId[] = [1n, 2n, 3n];
const MAX_HEALING_ROUNDS = 20;

export class Play {
  readonly callers = new Callers();
  /** Messages that are held back until `release`. */
  readonly late: Message[] = [];
  #holds: ((message: Message) => boolean)[] = [];
  readonly #blocked = new Set<string>();
  readonly #down: Station[] = [];
  /** Functions that release the blocked state machines. */
  readonly #gates = new Map<NotebookMachine, () => void>();

  private constructor(readonly group: Group) {}

  /** Starts three voters with a leader. Even seeds enable `leaseReads`. */
  static async begin(seed: number): Promise<Play> {
    const group = await Group.led(VOTERS, {
      leaseReads: seed % 2 === 0,
      compaction: {
        afterEntries: 8,
        keepEntries: seed % 3,
        snapshots: seed % 4 === 0 ? "always" : "onDemand",
      },
      limits: seed % 5 === 0 ? { maxReadysInFlight: 1, maxApplyBatchEntries: 1 } : {},
      // Followers without waiting callers learn of commits later.
      isAwaited: () => seed % 3 > 0,
    });
    const play = new Play(group);
    group.network.filter = (message) => play.#passes(message);
    await play.write();
    return play;
  }

  #passes(message: Message): boolean {
    if (this.#blocked.has(`${message.from}>${message.to}`)) return false;
    if (!this.#holds.some((isLate) => isLate(message))) return true;
    this.late.push(message);
    return false;
  }

  /** The leader of the newest term, or any node if there is no leader. */
  get leader(): Station {
    const leader = this.group.leader() ?? this.group.stations[0];
    if (leader === undefined) throw new Error("no node is up");
    return leader;
  }

  /** Two other running voters, if there are that many. */
  get followers(): readonly [Station, Station] {
    const { leader } = this;
    const [first = leader, second = first] = this.group.stations.filter(
      ({ id }) => id !== leader.id && VOTERS.includes(id),
    );
    return [first, second];
  }

  /** Proposes commands, and runs everything that needs no time to pass. */
  async write(count = 1, station = this.leader): Promise<void> {
    for (let each = 0; each < count; each += 1) this.callers.propose(station, 3 * ELECTION_MS);
    await this.group.clock.settle();
  }

  /** Writes and reads on every node, whatever its role. */
  async useAll(): Promise<void> {
    for (const station of this.group.stations) {
      this.callers.read(station, { deadlineMs: 4 * ELECTION_MS });
      this.callers.propose(station, 3 * ELECTION_MS);
    }
    await this.group.clock.settle();
    for (const station of this.group.stations) {
      this.callers.read(station, { deadlineMs: 4 * ELECTION_MS, lease: true });
    }
    await this.group.clock.settle();
  }

  async pass(ticks: number): Promise<void> {
    await this.group.clock.advance(ticks * TICK_MS);
  }

  hold(isLate: (message: Message) => boolean): void {
    this.#holds.push(isLate);
  }

  holdType(...types: readonly MessageType[]): void {
    this.hold(({ msgType }) => types.includes(msgType));
  }

  isolate({ id }: Station): void {
    for (const other of this.group.stations) {
      this.#blocked.add(`${id}>${other.id}`);
      this.#blocked.add(`${other.id}>${id}`);
    }
  }

  reconnect(): void {
    this.#blocked.clear();
  }

  /** Lets the other nodes elect a leader, if they can. */
  async electAnother(): Promise<void> {
    const { leader } = this;
    for (let rounds = 0; rounds < 8 && this.leader.id === leader.id; rounds += 1) await this.pass(5);
  }

  holdDisk({ log }: Station): void {
    log.held = true;
  }

  holdMachine({ machine }: Station): void {
    machine.gate ??= new Promise((resolve) => this.#gates.set(machine, resolve));
  }

  crash(station: Station): void {
    this.#down.push(this.group.crash(station.id));
  }

  async restart(): Promise<void> {
    for (const station of this.#down.splice(0)) await this.group.restart(station);
  }

  /** Delivers the held messages to the nodes that are running. */
  async release(isReversed: boolean): Promise<void> {
    this.#holds = [];
    const late = this.late.splice(0);
    for (const message of isReversed ? late.reverse() : late) {
      const isUp = this.group.stations.some(({ id }) => id === message.to);
      const inbox = isUp ? this.group.network.inboxOf(message.to) : undefined;
      // A snapshot's body travels separately, and its transfer was reported as failed.
      if (inbox?.admits(message.from) !== true || message.msgType === MessageType.MsgSnapshot) continue;
      inbox.step([message]);
      await this.group.clock.settle();
    }
  }

  /** Unblocks all disks and state machines. */
  async unblock(): Promise<void> {
    for (const { log } of this.group.stations) {
      log.held = false;
      log.release();
    }
    for (const [machine, open] of this.#gates) {
      machine.gate = undefined;
      open();
    }
    this.#gates.clear();
    await this.group.clock.settle();
  }

  /** Ends all faults. Returns the violated guarantees. */
  async check(): Promise<readonly string[]> {
    this.reconnect();
    await this.restart();
    await this.release(false);
    await this.unblock();
    for (let round = 0; round < MAX_HEALING_ROUNDS; round += 1) {
      await this.pass(10);
      const leader = await this.group.elect();
      const before = leader.machine.commands.length;
      await this.write(1, leader);
      await this.pass(10);
      const members = this.group.membersOf(leader);
      const agree = members.every(
        ({ machine }) => machine.commands.length === leader.machine.commands.length,
      );
      if (leader.machine.commands.length > before && agree)
        return this.callers.complaints(this.group, leader);
    }
    return [`the group does not converge: ${this.describe()}`];
  }

  describe(): string {
    return this.group.stations
      .map(({ id, node, warnings }) => {
        const { state, role, term, leaderId, lastIndex, commit, applied } = node.status();
        return `${id}: ${state} ${role} term=${term} leader=${leaderId} last=${lastIndex} commit=${commit} applied=${applied} ${warnings.at(-1) ?? ""}`;
      })
      .join("\n");
  }
}
