// Determines when certificates expire, and logs warnings during the last 14 days.

import { EXPIRY_WARNING_MS } from "../../protocol/certificate-expiry.js";
import type { Logger } from "../../util/logger.js";
import { parseCertificates } from "../../util/pem.js";

/** When a node's certificates expire, in milliseconds since the epoch. */
export interface CertificateExpiry {
  /** The earliest expiry of this node's certificate and its chain. */
  readonly certificateMs: number;
  /** The earliest expiry of the CA certificates. Absent if there is no CA file. */
  readonly authorityMs?: number | undefined;
}

const DAY_MS = 24 * 60 * 60 * 1_000;
const CERTIFICATE = {
  soon: "the certificate of this node expires soon: replace its file; no restart is needed",
  over: "the certificate of this node has expired: new connections fail until its file is replaced",
};
const AUTHORITY = {
  soon: "a CA certificate expires soon: add its successor to the CA file, renew the certificates that it signed, then remove it",
  over: "a CA certificate has expired, and the certificates that it signed are rejected: renew them, and remove it from the CA file",
};

export function expiryOf({ cert, ca }: { readonly cert: string; readonly ca?: string }): CertificateExpiry {
  return {
    certificateMs: earliestExpiry(cert),
    ...(ca === undefined ? {} : { authorityMs: earliestExpiry(ca) }),
  };
}

/** Logs once a day: a warning during the last 14 days before expiry, and an error afterwards. */
export class ExpiryWarnings {
  #warnedMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly logger: Logger,
    /** Returns the time in milliseconds since the epoch. */
    private readonly dateMs: () => number,
  ) {}

  /** Call this after certificates are renewed, so that a warning about the new ones is not suppressed. */
  reset(): void {
    this.#warnedMs = Number.NEGATIVE_INFINITY;
  }

  check({ certificateMs, authorityMs = Number.POSITIVE_INFINITY }: CertificateExpiry): void {
    const nowMs = this.dateMs();
    const ends = [{ endMs: certificateMs, words: CERTIFICATE }];
    // An old CA certificate that was left in the file must not hide the warning about the node's certificate.
    if (authorityMs < certificateMs) ends.push({ endMs: authorityMs, words: AUTHORITY });
    const due = ends.filter(({ endMs }) => endMs - nowMs <= EXPIRY_WARNING_MS);
    if (due.length === 0 || nowMs - this.#warnedMs < DAY_MS) return;
    this.#warnedMs = nowMs;
    for (const { endMs, words } of due) {
      const fields = { expiresAt: new Date(endMs).toISOString() };
      if (endMs > nowMs) this.logger.warn({ ...fields, needsAction: true }, words.soon);
      else this.logger.error(fields, words.over);
    }
  }
}

function earliestExpiry(pem: string): number {
  return Math.min(...parseCertificates(pem).map(({ validTo }) => Date.parse(validTo)));
}
