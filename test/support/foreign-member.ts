// A member of another Raft implementation: a RawNode with an in-memory log behind a plain gRPC server, which serves and sends
// only SendRaftMessage. It uses only this project's core and messages. See docs/library/raft-rs.md#foreign-members.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Client, credentials, Metadata, Server, ServerCredentials } from "@grpc/grpc-js";
import { MessageSchema } from "../../src/gen/eraftpb_pb.js";
import { SendRaftMessageRequestSchema, SendRaftMessageResponseSchema } from "../../src/gen/service_pb.js";
import {
  decodeConfChange,
  type Entry,
  EntryType,
  MemoryStorage,
  type Message,
  MessageType,
  RawNode,
} from "../../src/raft/core/index.js";

const PATH = "/raftnode.v1.PlacementCenterService/SendRaftMessage";
const TICK_MS = 20;
const NO_CONTEXT = new Uint8Array();

export interface ForeignMemberOptions {
  readonly id: bigint;
  readonly port: number;
  readonly clusterId: string;
  readonly addresses: ReadonlyMap<bigint, string>;
}

export class ForeignMember {
  /** All applied commands, concatenated. */
  text = "";
  /** The number of snapshots that were restored. */
  restored = 0;
  readonly node: RawNode;
  readonly #storage: MemoryStorage;
  readonly #server = new Server();
  readonly #clients = new Map<bigint, Client>();
  readonly #metadata = new Metadata();
  readonly #ticking: NodeJS.Timeout;
  #isWorking = false;

  private constructor(private readonly options: ForeignMemberOptions) {
    const { id, addresses, clusterId } = options;
    this.#storage = MemoryStorage.withConfState({ voters: [...addresses.keys()] });
    // It campaigns later than the others, so that it leads only on request.
    const timeouts = { electionTick: 20, heartbeatTick: 2, randomInt: (_: number, max: number) => max - 1 };
    this.node = new RawNode(
      { id, applied: 1n, checkQuorum: true, preVote: true, ...timeouts },
      this.#storage,
    );
    this.#metadata.set("raft-cluster-id", clusterId);
    this.#metadata.set("raft-from", String(id));
    for (const [peer, address] of addresses) {
      if (peer !== id) this.#clients.set(peer, new Client(address, credentials.createInsecure()));
    }
    this.#ticking = setInterval(() => {
      this.node.tick();
      this.#work();
    }, TICK_MS);
  }

  static async start(options: ForeignMemberOptions): Promise<ForeignMember> {
    const member = new ForeignMember(options);
    await member.#listen();
    return member;
  }

  get leads(): boolean {
    return this.node.status().softState.raftState === "leader";
  }

  propose(command: string): void {
    this.node.propose(NO_CONTEXT, Buffer.from(command));
    this.#work();
  }

  transferLeader(to: bigint): void {
    this.node.transferLeader(to);
    this.#work();
  }

  close(): void {
    clearInterval(this.#ticking);
    for (const client of this.#clients.values()) client.close();
    this.#server.forceShutdown();
  }

  async #listen(): Promise<void> {
    const sendRaftMessage = {
      path: PATH,
      requestStream: false,
      responseStream: false,
      requestDeserialize: (bytes: Buffer) => fromBinary(SendRaftMessageRequestSchema, bytes),
      requestSerialize: (request: { message: Uint8Array[] }) =>
        Buffer.from(toBinary(SendRaftMessageRequestSchema, create(SendRaftMessageRequestSchema, request))),
      responseSerialize: () => Buffer.alloc(0),
      responseDeserialize: (bytes: Buffer) => fromBinary(SendRaftMessageResponseSchema, bytes),
    } as const;
    this.#server.addService(
      { sendRaftMessage },
      {
        sendRaftMessage: (
          call: { request: { message: Uint8Array[] } },
          respond: (error: null, response: object) => void,
        ) => {
          for (const bytes of call.request.message) this.node.step(fromBinary(MessageSchema, bytes));
          this.#work();
          respond(null, {});
        },
      },
    );
    const address = `127.0.0.1:${this.options.port}`;
    await new Promise<void>((resolve, reject) => {
      this.#server.bindAsync(address, ServerCredentials.createInsecure(), (error) =>
        error === null ? resolve() : reject(error),
      );
    });
  }

  #work(): void {
    if (this.#isWorking) return;
    this.#isWorking = true;
    while (this.node.hasReady()) {
      const ready = this.node.ready();
      this.#send(ready.messages);
      if (ready.snapshot !== undefined) {
        this.#storage.applySnapshot(ready.snapshot);
        this.text = Buffer.from(ready.snapshot.data).toString();
        this.restored += 1;
      }
      this.#storage.append(ready.entries);
      if (ready.hardState !== undefined) this.#storage.setHardState(ready.hardState);
      this.#send(ready.persistedMessages);
      this.#apply(ready.committedEntries);
      const light = this.node.advance(ready);
      this.#send(light.messages);
      this.#apply(light.committedEntries);
      this.node.advanceApply();
    }
    this.#isWorking = false;
  }

  #apply(entries: readonly Entry[]): void {
    for (const entry of entries) {
      if (entry.entryType === EntryType.EntryNormal) this.text += Buffer.from(entry.data).toString();
      else
        this.#storage.setConfState(this.node.applyConfChange(decodeConfChange(entry.entryType, entry.data)));
    }
  }

  #send(messages: readonly Message[]): void {
    for (const message of messages) {
      const { to } = message;
      const request = create(SendRaftMessageRequestSchema, { message: [toBinary(MessageSchema, message)] });
      this.#clients.get(to)?.makeUnaryRequest(
        PATH,
        (value: typeof request) => Buffer.from(toBinary(SendRaftMessageRequestSchema, value)),
        (bytes) => bytes,
        request,
        this.#metadata,
        { deadline: Date.now() + 5_000 },
        (error) => {
          if (message.msgType === MessageType.MsgSnapshot) {
            this.node.reportSnapshot(to, error === null ? "finish" : "failure");
          } else if (error !== null) {
            this.node.reportUnreachable(to);
          }
        },
      );
    }
  }
}
