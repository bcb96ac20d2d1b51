// Replaces src/rpc/exchange/exchange-client.ts, so that the production peer sender's calls use the simulated network.

import type { ExchangeClientOptions } from "../../../src/rpc/exchange/exchange-client.js";
import type { UnaryCall } from "../../../src/rpc/exchange/pending-call.js";
import { exchangeOf } from "./transport.js";

export class ExchangeClient {
  constructor(private readonly options: Pick<ExchangeClientOptions, "clock">) {}

  call({ headers, body, deadlineMs = Number.POSITIVE_INFINITY }: UnaryCall): Promise<Uint8Array> {
    return exchangeOf(headers).call(this.options.clock, body, deadlineMs);
  }

  close(): void {}
}
