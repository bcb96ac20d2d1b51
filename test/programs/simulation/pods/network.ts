// A network that delivers by address, as the real one does. A name may lead to the wrong pod, which rejects what is not meant for it.

import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import type { NodeId } from "../../../../src/raft/core/types.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import type { SnapshotStore } from "../../../../src/raft/runtime/ports/snapshot-store.js";
import type { PeerInbox, PeerTransport } from "../../../../src/raft/runtime/ports/transport.js";
import { admit } from "../../../../src/server/discovery/discovery-service.js";
import type { DiscoveryPeers } from "../../../../src/server/discovery/ports.js";
import type { MemberAddress } from "../../../../src/server/services/membership/reachability.js";
import { MemoryNetwork } from "../../../../src/testing/memory-network.js";
import type { Clock } from "../../../../src/util/clock.js";
import type { Judge } from "./judge.js";
import type { Pod, Run } from "./pod.js";

export const CALL_DEADLINE_MS = 2_000;
/** Raft's connections wait about as long as the peer has been down before they try again, but no longer than this. */
const MAX_BACKOFF_MS = 1_200;

export class PodNetwork extends MemoryNetwork {
  readonly pods: Pod[] = [];
  /** The pod to which a name leads, if that is not its owner. */
  readonly wrongNames = new Map<string, Pod>();
  /** The pods that are cut off from all others. */
  cutOff: ReadonlySet<Pod> = new Set();
  /** The calls that were dropped on their way, until their deadlines. */
  readonly #hanging = new Set<{ readonly from: Run; readonly address: string }>();

  constructor(
    private readonly time: Clock,
    private readonly judge: Judge,
  ) {
    super(time);
  }

  override heal(): void {
    super.heal();
    this.wrongNames.clear();
    this.cutOff = new Set();
  }

  /** Returns the process that a call to the address reaches now. */
  reach(from: Run, address: string): Run | undefined {
    const pod = this.wrongNames.get(address) ?? this.pods.find((each) => each.address === address);
    return pod !== undefined && this.#connects(from, pod) ? pod.run : undefined;
  }

  /** Whether the run still waits for a dropped call to the address, and therefore makes no other. */
  hangs(from: Run, address: string): boolean {
    return [...this.#hanging].some((call) => call.from === from && call.address === address);
  }

  override connect(snapshots: SnapshotStore): (inbox: PeerInbox) => PeerTransport {
    return (inbox) => {
      const transport = super.connect(snapshots)(inbox);
      const send = (message: Message): void => {
        if (this.#leadsToRecipient(inbox.id, message.to)) transport.send([message]);
        else this.time.soon(() => reportLost(inbox, message));
      };
      return { ...transport, send: (messages) => messages.forEach(send) };
    };
  }

  peersOf(self: () => Run): DiscoveryPeers {
    const { judge } = this;
    return {
      discover: async (address, peer) => {
        const from = self();
        const [to, node] = await this.#call(from, address, async (to) => {
          to.discovery.meet(peer);
          if (peer.hasData) judge.calledByCluster(to);
          judge.responded(to, from, address);
          return [to, to.discovery.describe()] as const;
        });
        if (node.hasData && to !== from) judge.calledByCluster(from);
        return node;
      },
      join: (address, newcomer) =>
        this.#call(self(), address, (leader) => {
          const requireReachable = (member: MemberAddress) => this.#requireReachable(leader, member);
          return admit({ node: leader.node, requireReachable, logger: SILENT }, newcomer, {});
        }),
      promote: async (address, id) => {
        judge.asksForVote(self());
        await this.#call(self(), address, ({ node }) => node.promote(id));
      },
    };
  }

  async #requireReachable(leader: Run, { id, address }: MemberAddress): Promise<void> {
    const found = await this.#call(leader, address, async (run) => run);
    this.judge.reached(leader, found);
    if (found.node.id !== id) throw new Error(`node ${found.node.id} responds there`);
  }

  #call<T>(from: Run, address: string, serve: (to: Run) => Promise<T>): Promise<T> {
    const { clock } = from.process;
    return new Promise((resolve, reject) => {
      const call = { from, address };
      clock.after(CALL_DEADLINE_MS, () => {
        this.#hanging.delete(call);
        reject(new Error("no response"));
      });
      clock.after(this.latencyMs(), () => {
        const to = this.reach(from, address);
        if (to === undefined) {
          if (this.cutOff.size === 0) reject(new Error("connection refused"));
          else {
            this.judge.count("blocked call");
            this.#hanging.add(call);
          }
          return;
        }
        if (to.pod.address !== address) this.judge.count("misdirected call");
        const respond = (settle: () => void): void => {
          if (to.pod.run === to && this.#connects(from, to.pod)) clock.after(this.latencyMs(), settle);
        };
        serve(to).then(
          (response) => respond(() => resolve(response)),
          (error: unknown) => respond(() => reject(error)),
        );
      });
    });
  }

  /** If the address leads to another node, that node takes note of the sender. */
  #leadsToRecipient(fromId: NodeId, toId: NodeId): boolean {
    const from = this.#runOf(fromId);
    // A node that is no member is known by the address in its own requests.
    const address = this.members.get(fromId)?.get(toId) ?? this.#runOf(toId)?.pod.address;
    const to = from && address !== undefined ? this.reach(from, address) : undefined;
    if (from === undefined || to === undefined) return false;
    if (to.node.id === toId) return true;
    const isConnected = this.time.nowMs() - to.startedMs >= Math.min(to.downMs, MAX_BACKOFF_MS);
    if (isConnected && from.node.membership.index > 0n) {
      to.discovery.meetCluster(from.pod.address);
      this.judge.calledByCluster(to);
    }
    return false;
  }

  #connects(from: Run, to: Pod): boolean {
    return this.cutOff.has(from.pod) === this.cutOff.has(to);
  }

  #runOf(id: NodeId): Run | undefined {
    return this.pods.find(({ run }) => run?.node.id === id)?.run;
  }
}

function reportLost(inbox: PeerInbox, { msgType, to }: Message): void {
  inbox.reportUnreachable(to);
  if (msgType === MessageType.MsgSnapshot) inbox.reportSnapshot(to, false);
}
