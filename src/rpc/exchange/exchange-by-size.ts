// Sends large requests on a separate session. Node does not read from a connection while a write to it is pending, so two ends that
// both write more than their sockets hold would deadlock. No session may carry much data in both directions.

import type { ExchangeRequest } from "./awaited-response.js";
import type { ExchangeClient } from "./exchange-client.js";
import { MAX_SHARED_BYTES } from "./exchange-codec.js";

export class ExchangeBySize implements Pick<ExchangeClient, "call" | "close"> {
  /** @param large sends the large requests. It must use another session than `small`, which may receive large responses */
  constructor(
    private readonly small: ExchangeClient,
    private readonly large: ExchangeClient,
  ) {}

  call(call: ExchangeRequest): Promise<Uint8Array> {
    return (call.body.length > MAX_SHARED_BYTES ? this.large : this.small).call(call);
  }

  close(): void {
    this.small.close();
    this.large.close();
  }
}
