// The network between the nodes: a TCP proxy in front of each one can hold, delay or break traffic. Held data is delivered late
// when the link heals, or never, as on a real network.

import { once } from "node:events";
import { createConnection, createServer, type Server, type Socket } from "node:net";
import type { Random } from "../../../src/testing/time/random.js";
import type { Endpoint } from "./socket-owner.js";

/** The origin of a connection: a node by its id, or the clients, which share one process. */
export type Party = number | "client";

export type LinkRule =
  | { readonly kind: "cut" }
  /** Open connections end, and new ones are closed at once. */
  | { readonly kind: "reject" }
  | { readonly kind: "slow"; readonly delayMs: number; readonly jitterMs: number };

/** Stands for the balancer where a node's id is expected. */
const BALANCER = 0;
const MAX_HELD_BYTES = 1024 * 1024;

export class Links {
  readonly #proxies = new Map<number, NodeProxy>();
  readonly #rules = new Map<string, LinkRule>();

  constructor(
    /** Identifies the party that connected from `port` to the proxy. */
    private readonly identifyCaller: (port: number, proxy: Endpoint) => Promise<Party | undefined>,
    private readonly random: Random,
  ) {}

  /** Puts a proxy in front of the node. */
  async openBefore(node: number, realPort: number, at: Endpoint): Promise<void> {
    await this.#open(node, () => realPort, at);
  }

  /** Opens a TCP balancer, which asks `choosePort` for each new connection, and keeps the older ones where they are. */
  async openBalancer(choosePort: () => number, at: Endpoint): Promise<void> {
    await this.#open(BALANCER, choosePort, at);
  }

  async #open(node: number, realPort: () => number, at: Endpoint): Promise<void> {
    const proxy = new NodeProxy(
      realPort,
      at.port,
      this.identifyCaller,
      (from) => this.#rules.get(linkName(from, node)),
      this.random,
    );
    this.#proxies.set(node, proxy);
    await proxy.listen(at.host);
  }

  /** Gives the node's proxy another address, which ends its connections. */
  async move(node: number, host: string): Promise<void> {
    const proxy = this.#proxies.get(node);
    await proxy?.close();
    await proxy?.listen(host);
  }

  /** Applies a rule to both directions of the connections that `from` opens to `to`. */
  rule(from: Party, to: number, rule: LinkRule): void {
    this.#rules.set(linkName(from, to), rule);
    this.#proxies.get(to)?.wake();
  }

  /** Removes the rule of one link, and breaks no connection. */
  allow(from: Party, to: number): void {
    this.#rules.delete(linkName(from, to));
    this.#proxies.get(to)?.wake();
  }

  /** Heals every link. Some held connections break, and the others resume. */
  heal(): void {
    this.#rules.clear();
    for (const proxy of this.#proxies.values()) proxy.breakSome(0.5);
  }

  /** Resets some of the connections to the node. */
  reset(to: number, share = 0.7): void {
    this.#proxies.get(to)?.breakSome(share);
  }

  async close(): Promise<void> {
    await Promise.all([...this.#proxies.values()].map((proxy) => proxy.close()));
  }
}

function linkName(from: Party, to: number): string {
  return `${from} to ${to}`;
}

class NodeProxy {
  readonly #server: Server;
  readonly #connections = new Set<Connection>();

  constructor(
    private readonly realPort: () => number,
    private readonly port: number,
    identifyCaller: (port: number, proxy: Endpoint) => Promise<Party | undefined>,
    ruleFor: (from: Party) => LinkRule | undefined,
    private readonly random: Random,
  ) {
    this.#server = createServer(async (caller) => {
      caller.on("error", () => caller.destroy());
      const from = await identifyCaller(caller.remotePort ?? 0, { host: caller.localAddress ?? "", port });
      if (caller.destroyed || !this.#server.listening) return void caller.destroy();
      // An unknown caller's process has exited in the meantime.
      if (from === undefined || ruleFor(from)?.kind === "reject") return void caller.destroy();
      const node = createConnection({ host: "127.0.0.1", port: this.realPort() });
      const connection = new Connection(caller, node, () => ruleFor(from), this.random);
      this.#connections.add(connection);
      caller.once("close", () => this.#connections.delete(connection));
    });
  }

  async listen(host: string): Promise<void> {
    await once(this.#server.listen({ host, port: this.port }), "listening");
  }

  wake(): void {
    for (const connection of this.#connections) connection.wake();
  }

  breakSome(share: number): void {
    for (const connection of [...this.#connections]) {
      if (this.random.chance(share)) connection.break();
      else connection.wake();
    }
  }

  close(): Promise<void> {
    return new Promise((resolve) => {
      this.#server.close(() => resolve());
      for (const connection of [...this.#connections]) connection.break();
    });
  }
}

class Connection {
  readonly #pipes: readonly Pipe[];
  readonly #sockets: readonly Socket[];
  readonly #rule: () => LinkRule | undefined;

  constructor(caller: Socket, node: Socket, rule: () => LinkRule | undefined, random: Random) {
    this.#sockets = [caller, node];
    this.#rule = rule;
    this.#pipes = [new Pipe(caller, node, rule, random), new Pipe(node, caller, rule, random)];
    for (const socket of this.#sockets) {
      socket.setNoDelay(true);
      // A failure on one side closes the other, and needs no further report.
      socket.on("error", () => this.break());
      socket.once("close", () => this.break());
    }
  }

  wake(): void {
    if (this.#rule()?.kind === "reject") this.break();
    else for (const pipe of this.#pipes) pipe.wake();
  }

  break(): void {
    for (const pipe of this.#pipes) pipe.stop();
    for (const socket of this.#sockets) socket.destroy();
  }
}

/** One direction of a connection. Preserves order regardless of delays. */
class Pipe {
  readonly #held: { readonly chunk: Buffer; readonly dueMs: number }[] = [];
  #heldBytes = 0;
  #lastDueMs = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(
    private readonly source: Socket,
    private readonly sink: Socket,
    private readonly rule: () => LinkRule | undefined,
    private readonly random: Random,
  ) {
    source.on("data", (chunk: Buffer) => {
      const rule = this.rule();
      const delayMs = rule?.kind === "slow" ? rule.delayMs + this.random.between(0, rule.jitterMs) : 0;
      this.#lastDueMs = Math.max(this.#lastDueMs, performance.now() + delayMs);
      this.#held.push({ chunk, dueMs: this.#lastDueMs });
      this.#heldBytes += chunk.length;
      if (this.#heldBytes > MAX_HELD_BYTES) source.pause();
      this.wake();
    });
    sink.on("drain", () => this.wake());
  }

  /** Forwards the chunks that are due, unless the link is cut. */
  wake(): void {
    clearTimeout(this.#timer);
    for (;;) {
      const [next] = this.#held;
      if (next === undefined || this.rule()?.kind === "cut" || this.sink.writableNeedDrain) break;
      const waitMs = next.dueMs - performance.now();
      if (waitMs > 0) {
        this.#timer = setTimeout(() => this.wake(), waitMs);
        return;
      }
      this.#held.shift();
      this.#heldBytes -= next.chunk.length;
      this.sink.write(next.chunk);
    }
    if (this.#heldBytes <= MAX_HELD_BYTES) this.source.resume();
  }

  stop(): void {
    clearTimeout(this.#timer);
  }
}
