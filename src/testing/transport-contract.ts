// Tests that every PeerTransport must pass between two nodes, whether it is built in or custom.

import assert from "node:assert/strict";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { create, equals, toBinary } from "@bufbuild/protobuf";
import {
  type Message,
  MessageSchema,
  MessageType,
  SnapshotMetadataSchema,
  SnapshotSchema,
} from "../gen/eraftpb_pb.js";
import { MembershipRecordSchema, SnapshotDescriptorSchema } from "../gen/records/raft_pb.js";
import { newConfState, newMessage, newNormalEntry } from "../raft/core/messages.js";
import type { NodeId } from "../raft/core/types.js";
import type { SnapshotStore } from "../raft/runtime/ports/snapshot-store.js";
import type { PeerInbox, PeerTransport } from "../raft/runtime/ports/transport.js";
import type { ContractCase } from "./contract-case.js";
import { MemorySnapshots } from "./memory-snapshots.js";
import { RecordingInbox } from "./recording-inbox.js";

/** The wait before a lost message is sent again. */
const RESEND_MS = 20;

/** One node's endpoint, for both sending and receiving. */
export interface TransportEndpoint {
  readonly transport: PeerTransport;
  /** The address that the other node's `setMembers` receives. */
  readonly address: string;
  /** Stops sending and receiving, as when the process exits. It is called once, possibly after `transport.close`. */
  stop(): Promise<void>;
}

interface Station extends TransportEndpoint {
  readonly inbox: RecordingInbox;
  readonly snapshots: MemorySnapshots;
}

/**
 * Returns the test cases for a `PeerTransport`.
 * @param start opens one node's endpoint. It must deliver messages for `inbox.id` to `inbox`, and read and write snapshot bodies
 *   through `snapshots`. Each case calls it for nodes 1 and 2, and again to restart a node. Retry connections within about 100 ms,
 *   or the cases are slow.
 */
export function transportContract(
  start: (inbox: PeerInbox, snapshots: SnapshotStore) => Promise<TransportEndpoint>,
): readonly ContractCase[] {
  const cases: ContractCase[] = [];
  const add = (name: string, run: (network: Network) => Promise<void>): void => {
    cases.push({
      name,
      run: async () => {
        const network = new Network(start);
        try {
          await run(network);
        } finally {
          await network.stop();
        }
      },
    });
  };

  add("messages arrive as they were sent, field for field", async (network) => {
    const [one, two] = await network.pair();
    const sent = everyKind();
    one.transport.send(sent);
    await two.inbox.until(({ stepped }) => stepped.length === sent.length);
    for (const message of sent) {
      assert.ok(
        two.inbox.stepped.some((arrived) => equals(MessageSchema, arrived, message)),
        `no ${MessageType[message.msgType]} as it was sent`,
      );
    }
    assert.deepEqual(one.inbox.unreachable, []);
  });

  add("appends arrive once each, in the order in which they were sent", async (network) => {
    const [one, two] = await network.pair();
    for (let index = 1; index <= 300; index += 1) {
      one.transport.send([append(index, index % 7 === 0 ? 50_000 : 10)]);
      if (index % 50 === 0) await nextTurn();
    }
    await two.inbox.until(({ stepped }) => stepped.length >= 300);
    const indexes = two.inbox.stepped.map(({ index }) => Number(index));
    assert.deepEqual(
      indexes,
      Array.from({ length: 300 }, (_, at) => at + 1),
    );
  });

  add("both directions work concurrently", async (network) => {
    const [one, two] = await network.pair();
    for (let index = 1; index <= 20; index += 1) {
      one.transport.send([append(index)]);
      two.transport.send([response(index)]);
    }
    await two.inbox.until(({ stepped }) => stepped.length === 20);
    await one.inbox.until(({ stepped }) => stepped.length === 20);
  });

  add("send never throws and never calls back before it has returned", async (network) => {
    const [one] = await network.pair();
    one.transport.send([{ ...append(1), to: 9n }]);
    assert.deepEqual(one.inbox.unreachable, []);
    await one.inbox.until(({ unreachable }) => unreachable.includes(9n));
  });

  add("a node that never ran is reported unreachable", async (network) => {
    const [one, two] = await network.pair();
    await two.stop();
    network.forget(two);
    one.transport.send([append(1)]);
    await one.inbox.until(({ unreachable }) => unreachable.includes(2n));
  });

  add("a node that refuses a message is reported, and receives the next one", async (network) => {
    const [one, two] = await network.pair();
    two.inbox.refusal = new Error("the inbox is full");
    one.transport.send([append(1)]);
    await one.inbox.until(({ unreachable }) => unreachable.includes(2n));
    assert.deepEqual(two.inbox.stepped, []);
    two.inbox.refusal = undefined;
    one.transport.send([append(2)]);
    await two.inbox.until(({ stepped }) => stepped.length > 0);
    assert.deepEqual(
      two.inbox.stepped.map(({ index }) => index),
      [2n],
    );
  });

  add(
    "messages of a node that is not admitted are refused, and its transport reports that",
    async (network) => {
      const [one, two] = await network.pair();
      two.inbox.admitted = (from) => from !== 1n;
      one.transport.send([append(1)]);
      await one.inbox.until(({ unreachable }) => unreachable.includes(2n));
      assert.deepEqual(two.inbox.stepped, []);
    },
  );

  add("a node that restarts is reached again", async (network) => {
    const [one, two] = await network.pair();
    one.transport.send([append(1)]);
    await two.inbox.until(({ stepped }) => stepped.length === 1);
    await two.stop();
    network.forget(two);
    const again = await network.start(2n);
    network.introduce(one, again);
    for (let index = 2; again.inbox.stepped.length === 0; index += 1) {
      one.transport.send([append(index)]);
      await Promise.race([again.inbox.until(({ stepped }) => stepped.length > 0), sleep(RESEND_MS)]);
    }
  });

  add("a node can respond to a peer that is not in its membership", async (network) => {
    const one = await network.start(1n);
    const two = await network.start(2n);
    one.transport.setMembers(new Map([[2n, two.address]]));
    one.transport.send([append(1)]);
    await two.inbox.until(({ stepped }) => stepped.length === 1);
    two.transport.send([response(1)]);
    await one.inbox.until(({ stepped }) => stepped.length === 1);
  });

  add("a node that was removed from the membership is sent no more messages", async (network) => {
    const [one, two] = await network.pair();
    one.transport.setMembers(new Map([[1n, one.address]]));
    one.transport.send([append(1)]);
    await one.inbox.until(({ unreachable }) => unreachable.includes(2n));
    assert.deepEqual(two.inbox.stepped, []);
  });

  add("a snapshot's message arrives after its body, and is reported delivered once", async (network) => {
    const [one, two] = await network.pair();
    const body = Uint8Array.from({ length: 700_000 }, (_, at) => (at * 31) & 0xff);
    one.snapshots.bodies.set("s-1", body);
    let early = false;
    two.snapshots.beforeWrite = () => {
      early ||= two.inbox.stepped.length > 0;
    };
    one.transport.send([snapshot("s-1", body.length)]);
    await one.inbox.until(({ snapshotReports }) => snapshotReports.length > 0);
    assert.deepEqual(one.inbox.snapshotReports, [{ id: 2n, delivered: true }]);
    assert.ok(!early, "the message came before the body was complete");
    assert.equal(Buffer.compare(two.snapshots.bodies.get("s-1") ?? new Uint8Array(0), body), 0);
    assert.deepEqual(two.snapshots.finished, ["s-1"]);
    assert.deepEqual(
      two.inbox.stepped.map(({ msgType }) => msgType),
      [MessageType.MsgSnapshot],
    );
  });

  add("a snapshot that cannot be sent is reported as not delivered", async (network) => {
    const [one, two] = await network.pair();
    one.transport.send([snapshot("gone", 1_000)]);
    await one.inbox.until(({ snapshotReports }) => snapshotReports.length > 0);
    assert.deepEqual(one.inbox.snapshotReports, [{ id: 2n, delivered: false }]);
    assert.deepEqual(two.inbox.stepped, []);
  });

  add("a snapshot that a node refuses is reported as not delivered", async (network) => {
    const [one, two] = await network.pair();
    two.inbox.refusal = new Error("the inbox is full");
    for (const [nth, sizeBytes] of [0, 1_000].entries()) {
      one.snapshots.bodies.set(`s-${nth}`, new Uint8Array(sizeBytes));
      one.transport.send([snapshot(`s-${nth}`, sizeBytes)]);
      await one.inbox.until(({ snapshotReports }) => snapshotReports.length > nth);
    }
    assert.deepEqual(one.inbox.snapshotReports, [
      { id: 2n, delivered: false },
      { id: 2n, delivered: false },
    ]);
  });

  add(
    "a snapshot that is interrupted is reported, and resumes at the received offset when it is sent again",
    async (network) => {
      const [one, two] = await network.pair();
      const body = new Uint8Array(500_000).fill(3);
      one.snapshots.bodies.set("s-1", body);
      two.snapshots.partial.set("s-1", body.subarray(0, 100_000));
      two.snapshots.beforeWrite = () => Promise.reject(new Error("the disk write failed"));
      one.transport.send([snapshot("s-1", body.length)]);
      await one.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
      two.snapshots.beforeWrite = () => {};
      one.transport.send([snapshot("s-1", body.length)]);
      await one.inbox.until(({ snapshotReports }) => snapshotReports.length === 2);
      assert.deepEqual(
        one.inbox.snapshotReports.map(({ delivered }) => delivered),
        [false, true],
      );
      assert.equal(two.snapshots.writes[0]?.offset, 100_000);
      assert.equal(Buffer.compare(two.snapshots.bodies.get("s-1") ?? new Uint8Array(0), body), 0);
    },
  );

  add("a closed transport sends nothing, throws nothing, and may be closed again", async (network) => {
    const [one, two] = await network.pair();
    await one.transport.close();
    one.transport.send([append(1)]);
    one.transport.setMembers(new Map([[2n, two.address]]));
    await one.transport.close();
    await nextTurn();
    assert.deepEqual(two.inbox.stepped, []);
  });

  return cases;
}

class Network {
  readonly #stations = new Set<Station>();

  constructor(
    private readonly open: (inbox: PeerInbox, snapshots: SnapshotStore) => Promise<TransportEndpoint>,
  ) {}

  async pair(): Promise<[Station, Station]> {
    const one = await this.start(1n);
    const two = await this.start(2n);
    this.introduce(one, two);
    return [one, two];
  }

  async start(id: NodeId): Promise<Station> {
    const inbox = new RecordingInbox(id);
    const snapshots = new MemorySnapshots();
    const endpoint = await this.open(inbox, snapshots);
    const station: Station = {
      inbox,
      snapshots,
      transport: endpoint.transport,
      address: endpoint.address,
      stop: () => endpoint.stop(),
    };
    this.#stations.add(station);
    return station;
  }

  introduce(...stations: readonly Station[]): void {
    const members = new Map(stations.map(({ inbox, address }) => [inbox.id, address]));
    for (const { transport } of stations) transport.setMembers(members);
  }

  /** Excludes a node that the case has already stopped. */
  forget(station: Station): void {
    this.#stations.delete(station);
  }

  async stop(): Promise<void> {
    await Promise.allSettled([...this.#stations].map((station) => station.stop()));
  }
}

function append(index: number, bytes = 10): Message {
  return newMessage(MessageType.MsgAppend, 2n, {
    from: 1n,
    term: 3n,
    logTerm: 2n,
    index: BigInt(index),
    commit: 1n,
    entries: [newNormalEntry(3n, BigInt(index) + 1n, new Uint8Array(bytes).fill(7))],
  });
}

function response(index: number): Message {
  return newMessage(MessageType.MsgAppendResponse, 1n, { from: 2n, term: 3n, index: BigInt(index) });
}

/** Returns one message of each type except snapshots. Together they use every field. */
function everyKind(): Message[] {
  const base = { from: 1n, term: 7n };
  return [
    append(41),
    newMessage(MessageType.MsgAppendResponse, 2n, {
      ...base,
      index: 3n,
      reject: true,
      rejectHint: 2n,
      logTerm: 1n,
      requestSnapshot: 9n,
    }),
    newMessage(MessageType.MsgHeartbeat, 2n, { ...base, commit: 2n ** 63n, context: Uint8Array.of(1, 2) }),
    newMessage(MessageType.MsgHeartbeatResponse, 2n, { ...base, context: Uint8Array.of(3) }),
    newMessage(MessageType.MsgRequestVote, 2n, {
      ...base,
      logTerm: 6n,
      index: 12n,
      commit: 5n,
      commitTerm: 4n,
    }),
    newMessage(MessageType.MsgRequestPreVote, 2n, { ...base, logTerm: 6n, index: 12n }),
    newMessage(MessageType.MsgRequestVoteResponse, 2n, { ...base, reject: true }),
    newMessage(MessageType.MsgRequestPreVoteResponse, 2n, { ...base }),
    newMessage(MessageType.MsgTimeoutNow, 2n, { ...base }),
  ];
}

function snapshot(snapshotId: string, sizeBytes: number): Message {
  const confState = newConfState({ voters: [1n, 2n] });
  const descriptor = create(SnapshotDescriptorSchema, {
    snapshotId,
    sizeBytes: BigInt(sizeBytes),
    membership: create(MembershipRecordSchema, { confState, index: 9n }),
  });
  return newMessage(MessageType.MsgSnapshot, 2n, {
    from: 1n,
    term: 3n,
    snapshot: create(SnapshotSchema, {
      data: toBinary(SnapshotDescriptorSchema, descriptor),
      metadata: create(SnapshotMetadataSchema, { index: 9n, term: 2n, confState }),
    }),
  });
}
