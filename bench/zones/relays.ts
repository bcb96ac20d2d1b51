// Imitates the distance between zones with relays on the loopback, which delay all bytes by half a round trip in each direction.

import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";

export class Relays {
  readonly #servers: Server[] = [];

  constructor(private readonly tripMs: number) {}

  /** Starts a relay to `address`, and returns the relay's own address. */
  async to(address: string): Promise<string> {
    const { hostname: host, port } = new URL(`tcp://${address}`);
    const server = createServer({ noDelay: true }, (near) => {
      const far = connect({ host, port: Number(port), noDelay: true });
      this.#forward(near, far);
      this.#forward(far, near);
    });
    this.#servers.push(server);
    await once(server.listen(0, host), "listening");
    return `${host}:${(server.address() as AddressInfo).port}`;
  }

  /** Open connections end with their nodes. */
  close(): void {
    for (const server of this.#servers) server.close();
  }

  #forward(from: Socket, to: Socket): void {
    from.on("data", (bytes) => setTimeout(() => to.write(bytes), this.tripMs / 2));
    from.on("close", () => setTimeout(() => to.destroy(), this.tripMs / 2));
    // An error is followed by "close".
    from.on("error", () => {});
  }
}
