// Large requests on a session of their own. Node reads nothing from a connection while a write to it has not ended: when both
// ends write more than their sockets hold, neither ever reads again. So no session carries much in both directions.

import type { ExchangeClient } from "./exchange-client.js";
import { MAX_SHARED_BYTES } from "./exchange-codec.js";
import type { UnaryCall } from "./pending-call.js";

export class ExchangeBySize implements Pick<ExchangeClient, "call" | "close"> {
  /** @param large for requests that travel alone; on another session than `small`, which may bring large answers */
  constructor(
    private readonly small: ExchangeClient,
    private readonly large: ExchangeClient,
  ) {}

  call(call: UnaryCall): Promise<Uint8Array> {
    return (call.body.length > MAX_SHARED_BYTES ? this.large : this.small).call(call);
  }

  close(): void {
    this.small.close();
    this.large.close();
  }
}
