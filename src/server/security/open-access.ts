// Finds the settings under which `expose` and `allowedOrigins` look like limits, while their callers can still reach all data.

import type { Logger } from "../../raft/runtime/ports.js";
import type { TlsOptions } from "./tls.js";

export interface OpenAccessSettings {
  readonly access?:
    | { readonly tokensFile?: string | undefined; readonly anonymous?: boolean | undefined }
    | undefined;
  readonly tls?: TlsOptions | undefined;
  readonly insecurePeers?: boolean | undefined;
  readonly allowedOrigins?: readonly string[] | undefined;
  readonly logger: Logger;
}

export class OpenAccess {
  #cause: string | undefined;

  constructor(private readonly settings: OpenAccessSettings) {
    if (hasPages(settings)) this.check("allowedOrigins");
  }

  /** Why the callers of `expose` or `allowedOrigins` can reach all data. Undefined if they cannot, or if there are none. */
  get cause(): string | undefined {
    return this.#cause;
  }

  /** Call this when an option invites callers. It warns at most once. */
  check(option: "expose" | "allowedOrigins"): void {
    if (this.#cause !== undefined) return;
    const { access, logger } = this.settings;
    this.#cause = causeOf(this.settings);
    // A node with tokens has warned of the other causes when it loaded them.
    if (this.#cause === undefined || access?.tokensFile !== undefined) return;
    logger.warn(
      { needsAction: true },
      `${option} does not limit callers, because this node has no tokens: whoever may call it can read and delete all data. ` +
        "Give each caller a token of the role client, and then set access.tokensFile (docs/database/clients.md#limit-what-callers-can-do)",
    );
  }
}

/** Whether the certificate of a client also lets it act as a node. */
export function clientsMayActAsNodes(tls: TlsOptions | undefined): boolean {
  return tls?.caFile !== undefined && tls.peerNames === undefined && tls.peer === undefined;
}

function causeOf(settings: OpenAccessSettings): string | undefined {
  const { access, tls, insecurePeers } = settings;
  const isAnonymous = access?.anonymous === true;
  if (access?.tokensFile === undefined) {
    // Without any of these, a node serves only its own machine, as during development.
    const hasOtherCallers = tls !== undefined || insecurePeers === true || isAnonymous || hasPages(settings);
    return hasOtherCallers ? "it has no tokens" : undefined;
  }
  if (isAnonymous) return "it accepts callers without a token";
  return clientsMayActAsNodes(tls) ? "every certificate of its CA may act as a node" : undefined;
}

function hasPages({ allowedOrigins = [] }: OpenAccessSettings): boolean {
  return allowedOrigins.length > 0;
}
