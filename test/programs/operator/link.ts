// A TCP proxy in front of a node, which can delay its traffic or cut it off.

import { once } from "node:events";
import { connect, createServer, type Server, type Socket } from "node:net";

export const HOST = "127.0.0.1";

export class Link {
  /** The delay in each direction. */
  delayMs = 0;
  #isCut = false;
  readonly #sockets = new Set<Socket>();
  readonly #server: Server;

  /** @param onTraffic is called for every chunk that passes */
  constructor(
    target: number,
    private readonly onTraffic: () => void,
  ) {
    this.#server = createServer({ noDelay: true }, (caller) => {
      if (this.#isCut) return void caller.destroy();
      const node = connect({ host: HOST, port: target, noDelay: true });
      this.#forward(caller, node);
      this.#forward(node, caller);
    });
  }

  async listen(port: number): Promise<void> {
    await once(this.#server.listen(port, HOST), "listening");
  }

  /** Drops all connections, and new ones until `restore`. */
  cut(): void {
    this.#isCut = true;
    for (const socket of this.#sockets) socket.destroy();
  }

  restore(): void {
    this.#isCut = false;
  }

  /** Refuses connections, as the port of a process that has ended does. */
  close(): void {
    this.#server.close();
    this.cut();
  }

  #forward(from: Socket, to: Socket): void {
    const waiting: (() => void)[] = [];
    const inOrder = (action: () => void): void => {
      waiting.push(action);
      const next = (): void => waiting.shift()?.();
      if (this.delayMs === 0 && waiting.length === 1) next();
      else setTimeout(next, this.delayMs);
    };
    this.#sockets.add(from);
    from.on("data", (chunk) => {
      this.onTraffic();
      inOrder(() => to.write(chunk));
    });
    from.on("error", () => {});
    from.on("close", () => {
      this.#sockets.delete(from);
      inOrder(() => to.destroySoon());
    });
  }
}
