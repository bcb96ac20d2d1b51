// Finds the settings under which `expose` and `allowedOrigins` look like limits, while their callers can still reach all data.

import type { Logger } from "../../util/logger.js";

export interface OpenAccessSettings {
  readonly access?:
    | { readonly tokensFile?: string | undefined; readonly anonymous?: boolean | undefined }
    | undefined;
  readonly logger: Logger;
}

export class OpenAccess {
  #cause: string | undefined;

  constructor(private readonly settings: OpenAccessSettings) {}

  /** Why the callers of `expose` or `allowedOrigins` can reach all data. Undefined if there are none. */
  get cause(): string | undefined {
    return this.#cause;
  }

  /** Call this when an option invites callers to a node that does not limit them. It warns at most once. */
  check(option: "expose" | "allowedOrigins"): void {
    if (this.#cause !== undefined) return;
    const { access, logger } = this.settings;
    const isAnonymous = access?.anonymous === true;
    this.#cause = isAnonymous ? "it accepts callers without a token" : "it has no tokens";
    // A node with tokens has warned when it loaded them.
    if (access?.tokensFile !== undefined) return;
    const remedy = isAnonymous
      ? "remove access.anonymous"
      : "list their calls in expose, or set access.tokensFile";
    logger.warn(
      { needsAction: true },
      `${option} does not limit callers, so whoever may call this node can read and delete all data: ${remedy} ` +
        "(docs/database/clients.md#limit-what-callers-can-do)",
    );
  }
}
