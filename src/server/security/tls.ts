// Loads and validates a node's certificates, and reloads them while it runs. Also enforces that no traffic leaves the machine
// unencrypted unless that is configured.

import { X509Certificate } from "node:crypto";
import { isIPv6 } from "node:net";
import { formatAddress, type HostAndPort } from "../../rpc/dialing/address.js";
import {
  type ConnectionTls,
  requireCertificate,
  requireUsable,
  TlsConfigInvalid,
  type TlsMaterial,
  trustOf,
} from "../../rpc/dialing/tls.js";
import type { Cancel, Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import { rootlessAuthorities, withTrustAnchors } from "../../util/pem.js";
import { messageOf } from "../../util/thrown.js";
import { Reloader } from "../files/reloader.js";
import { readPem } from "../files/text-file.js";
import { type CertificateExpiry, ExpiryWarnings, expiryOf } from "./expiry.js";
import { tryHandshake } from "./trial-handshake.js";

/**
 * The PEM files and settings for a node's TLS. The files are reloaded while the node runs, so replacing them renews the
 * certificates.
 */
export interface TlsOptions {
  /** This node's certificate, with its chain. It must be valid for the host that others dial. */
  readonly certFile: string;
  readonly keyFile: string;
  /**
   * The CA certificates that sign peers and clients: roots or intermediates. Setting it enables mutual TLS, so every caller needs a certificate from one
   * of them. Without it, this node verifies other nodes against the CAs that Node.js trusts, and its callers need no certificate
   * and are identified only by tokens.
   */
  readonly caFile?: string | undefined;
  /**
   * Also accepts clients without a certificate, which are then identified by their tokens. A caller with a valid certificate is
   * still a peer or a certified client. Requires `caFile`. Default false.
   */
  readonly optionalClientCertificates?: boolean | undefined;
  /**
   * A peer's certificate must have one of these names as its common name or as a DNS name. Requires `caFile` or `peer`.
   * Default: any name.
   */
  readonly peerNames?: readonly string[] | undefined;
  /**
   * Separate certificates for `listen` and for the connections to other nodes. The other files then apply only to `http` and
   * `clients`, so certificates of their CA can never act as a node. Default: one set for everything.
   */
  readonly peer?:
    | { readonly certFile: string; readonly keyFile: string; readonly caFile: string }
    | undefined;
  /**
   * Treats a client without a token as the store's user whose name is the common name of its certificate. The certificate of a node
   * is never a user. Requires `caFile`, and `peerNames` or `peer`. Default false.
   */
  readonly certificateUsers?: boolean | undefined;
  /** How often the files are checked for changes. With 0 or Infinity, only `reloadTls()` reloads them. Default 10,000. */
  readonly reloadIntervalMs?: number | undefined;
}

export const TLS_OPTION_NAMES: readonly string[] = Object.keys({
  certFile: true,
  keyFile: true,
  caFile: true,
  optionalClientCertificates: true,
  peerNames: true,
  peer: true,
  certificateUsers: true,
  reloadIntervalMs: true,
} satisfies Record<keyof TlsOptions, true>);

/** The options of a TLS listener. */
export interface ServerTls extends TlsMaterial {
  readonly requestCert?: boolean;
  readonly rejectUnauthorized?: boolean;
}

export interface CertificatesOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Returns the time in milliseconds since the epoch. Default: `Date.now`. */
  readonly dateMs?: (() => number) | undefined;
}

const DEFAULT_RELOAD_INTERVAL_MS = 10_000;
const RENEWAL_REFUSED = "the renewed certificates cannot be used: the previous ones stay in use";

export class Certificates {
  readonly #files: TlsOptions;
  readonly #options: CertificatesOptions;
  readonly #listeners = new Set<(material: TlsMaterial) => void>();
  readonly #reloader: Reloader;
  readonly #expiryWatch: ExpiryWarnings;
  #current: TlsMaterial;
  #expiry: CertificateExpiry;
  /** The last problem with the files, kept so that it is logged only once. */
  #refusal: string | undefined;
  /** Why other nodes may reject the current certificate. */
  #distrust: string | undefined;
  #cancelCheck: Cancel = () => {};
  #cancelTrustUpdate: Cancel = () => {};
  #isClosed = false;

  private constructor(
    files: TlsOptions,
    options: CertificatesOptions,
    material: TlsMaterial,
    distrust: string | undefined,
  ) {
    this.#distrust = distrust;
    this.#files = files;
    this.#options = options;
    this.#current = material;
    this.#expiry = expiryOf(material);
    this.#expiryWatch = new ExpiryWarnings(options.logger, options.dateMs ?? Date.now);
    this.#expiryWatch.check(this.#expiry);
    this.#scheduleTrustUpdate();
    const intervalMs = files.reloadIntervalMs ?? DEFAULT_RELOAD_INTERVAL_MS;
    this.#reloader = new Reloader(options.clock, intervalMs, () => this.#reload());
  }

  /** Reads and checks the files. @throws TlsConfigInvalid */
  static async load(files: TlsOptions, options: CertificatesOptions): Promise<Certificates> {
    if (files.peerNames !== undefined && files.caFile === undefined) {
      throw new TlsConfigInvalid(
        "a list of peer names needs the CA that signs their certificates (caFile, --tls-ca)",
      );
    }
    if (files.optionalClientCertificates === true && files.caFile === undefined) {
      throw new TlsConfigInvalid(
        "optional client certificates (--tls-optional-client-certs) need the CA that signs them (caFile, --tls-ca)",
      );
    }
    if (files.peerNames !== undefined && !Array.isArray(files.peerNames)) {
      throw new TlsConfigInvalid('tls.peerNames must be a list, as in ["node-1", "node-2"]');
    }
    if (files.peerNames?.length === 0) {
      throw new TlsConfigInvalid("the list of peer names is empty: list the peers, or omit it");
    }
    const material = await read(files);
    return new Certificates(files, options, material, await checkAsPeer(material, files, options));
  }

  /** The last valid certificates. */
  get current(): TlsMaterial {
    return this.#current;
  }

  /** The options of a listener with the current certificates. */
  get serverTls(): ServerTls {
    return serverTls(this.#current, this.#files.optionalClientCertificates, this.#nowMs());
  }

  /** The options of a connection to another node. */
  get clientTls(): ConnectionTls {
    return connectionTls(this.#current);
  }

  /** When the current certificates expire. */
  get expiry(): CertificateExpiry {
    return this.#expiry;
  }

  /** Why the files cannot be used, or why other nodes may reject the current certificate. */
  get problem(): string | undefined {
    return this.#refusal === undefined ? this.#distrust : `${RENEWAL_REFUSED} (${this.#refusal})`;
  }

  onRenewed(listener: (material: TlsMaterial) => void): void {
    this.#listeners.add(listener);
  }

  /**
   * Checks the files now, and resolves with true if the certificates were renewed. Files that do not match, as happens while they
   * are being replaced, are logged once and checked again later. Open connections keep their old certificates.
   */
  reload(): Promise<boolean> {
    return this.#reloader.reload();
  }

  close(): void {
    this.#isClosed = true;
    this.#reloader.close();
    this.#cancelCheck();
    this.#cancelTrustUpdate();
    this.#listeners.clear();
  }

  #nowMs(): number {
    return (this.#options.dateMs ?? Date.now)();
  }

  async #reload(): Promise<boolean> {
    const { logger } = this.#options;
    this.#expiryWatch.check(this.#expiry);
    try {
      const { cert, key, ca } = this.#current;
      const found = await read(this.#files);
      const nowMs = this.#nowMs();
      const problem = found.cert === cert ? undefined : dateProblem(found.cert, nowMs);
      // Certificates are often issued before they are valid. Keep the current one until then, but use the new CA file at once.
      const isKept = problem !== undefined && dateProblem(cert, nowMs) === undefined;
      const material = isKept ? { ...found, cert, key } : found;
      const isNew = material.cert !== cert || material.key !== key || material.ca !== ca;
      if (isNew) this.#distrust = await checkAsPeer(material, this.#files, this.#options);
      this.#refuse(isKept ? `${this.#files.certFile} ${problem}` : undefined);
      this.#reloadWhenValid(isKept ? found.cert : undefined, nowMs);
      if (!isNew) return false;
      this.#current = material;
      this.#scheduleTrustUpdate();
      this.#expiry = expiryOf(material);
      this.#expiryWatch.reset();
      this.#expiryWatch.check(this.#expiry);
      warnOfLostNames(cert, material.cert, this.#files, logger);
      for (const listener of this.#listeners) listener(material);
      const { validTo } = new X509Certificate(material.cert);
      logger.info({ certFile: this.#files.certFile, validTo }, "certificates were renewed");
      return true;
    } catch (error) {
      this.#refuse(messageOf(error));
      return false;
    }
  }

  /** Schedules a reload for when `cert` becomes valid, because no other reload may run then. Undefined only cancels the timer. */
  #reloadWhenValid(cert: string | undefined, nowMs: number): void {
    this.#cancelCheck();
    const waitMs = cert === undefined ? 0 : Date.parse(new X509Certificate(cert).validFrom) - nowMs;
    if (waitMs > 0 && !this.#isClosed)
      this.#cancelCheck = this.#options.clock.after(waitMs, () => void this.reload());
  }

  /** Updates the listeners when an intermediate CA becomes valid or expires. See `withTrustAnchors`. */
  #scheduleTrustUpdate(): void {
    this.#cancelTrustUpdate();
    const { ca } = this.#current;
    const nowMs = this.#nowMs();
    const waitsMs = (ca === undefined ? [] : rootlessAuthorities(ca))
      .flatMap(({ validFrom, validTo }) => [Date.parse(validFrom) - nowMs, Date.parse(validTo) - nowMs])
      .filter((waitMs) => waitMs > 0);
    if (waitsMs.length === 0 || this.#isClosed) return;
    this.#cancelTrustUpdate = this.#options.clock.after(Math.min(...waitsMs), () => {
      this.#scheduleTrustUpdate();
      for (const listener of this.#listeners) listener(this.#current);
    });
  }

  /** @param refusal the problem with the files, or undefined if there is none */
  #refuse(refusal: string | undefined): void {
    if (refusal !== undefined && refusal !== this.#refusal) {
      this.#options.logger.error({ error: refusal }, RENEWAL_REFUSED);
    }
    this.#refusal = refusal;
  }
}

async function read(files: TlsOptions): Promise<TlsMaterial> {
  const [cert, key, ca] = await Promise.all([
    readPart(files.certFile, "certificate"),
    readPart(files.keyFile, "key"),
    files.caFile === undefined ? undefined : readPart(files.caFile, "authorities"),
  ]);
  const material = { cert, key, ...(ca === undefined ? {} : { ca }) };
  requireUsable(material, `${files.certFile} and ${files.keyFile}`);
  if (ca !== undefined) requireCertificate(ca, files.caFile ?? "");
  return material;
}

async function readPart(path: string, what: string): Promise<string> {
  try {
    return await readPem(path);
  } catch (error) {
    throw new TlsConfigInvalid(`the TLS ${what} cannot be read: ${messageOf(error)}`, { cause: error });
  }
}

/** Logs and returns why other nodes may reject these files. @throws TlsConfigInvalid if no connection is possible with them */
async function checkAsPeer(
  material: TlsMaterial,
  files: TlsOptions,
  options: CertificatesOptions,
): Promise<string | undefined> {
  const reason = await requireHandshake(material, files, options);
  const missingName = warnOfOwnName(material, files, options.logger);
  // The result is kept until the files change, and a certificate becomes valid without a change.
  if (reason === undefined || reason === "CERT_NOT_YET_VALID") return missingName;
  const cause = reason === "INVALID_PURPOSE" ? "it lacks client or server authentication" : reason;
  return `its own CA file does not accept its certificate, so other nodes may not either: ${cause}`;
}

/** Returns OpenSSL's reason if the node does not trust itself. @throws TlsConfigInvalid if the handshake fails */
async function requireHandshake(
  material: TlsMaterial,
  { certFile, keyFile, caFile, peer }: TlsOptions,
  { logger, dateMs = Date.now }: CertificatesOptions,
): Promise<string | undefined> {
  const distrust = await tryHandshake(serverTls(material, false, dateMs()), connectionTls(material)).catch(
    (error: unknown) => {
      const problem = `a TLS handshake with ${certFile} and ${keyFile} fails: ${messageOf(error)}`;
      throw new TlsConfigInvalid(problem, { cause: error });
    },
  );
  // This is no error, because the other nodes may have other CA files. A certificate that only clients see may have any issuer.
  if (distrust === undefined || peer !== undefined) return undefined;
  logger.warn(
    { certFile, caFile, reason: distrust, needsAction: true },
    "this node's own CA file does not accept its certificate, so other nodes may not either: check its issuer, chain, dates and key usages",
  );
  return distrust;
}

/** Returns why the certificate is not valid now, or undefined if it is. */
function dateProblem(cert: string, nowMs: number): string | undefined {
  const { validFrom, validTo } = new X509Certificate(cert);
  if (Date.parse(validTo) <= nowMs) return `expired on ${validTo}`;
  return Date.parse(validFrom) > nowMs
    ? `is not valid before ${validFrom}, and will be used from then on`
    : undefined;
}

/** All nodes usually share one list of peer names, so a node that is missing from its own list will be rejected by the others. */
function warnOfOwnName(
  { cert }: TlsMaterial,
  { certFile, peerNames }: TlsOptions,
  logger: Logger,
): string | undefined {
  if (peerNames === undefined) return undefined;
  // Despite its type, `subject` is undefined if a certificate has only alternative names.
  const { subject = "" } = new X509Certificate(cert);
  const names = new Set([
    ...subject.split("\n").flatMap((part) => (part.startsWith("CN=") ? [part.slice(3)] : [])),
    ...alternativeNames(cert).flatMap((part) => (part.startsWith("DNS:") ? [part.slice(4)] : [])),
  ]);
  if (peerNames.some((name) => names.has(name))) return undefined;
  const problem =
    "this node's own certificate contains none of the allowed peer names: peers with the same list will refuse it";
  logger.warn({ certFile, names: [...names], peerNames, needsAction: true }, problem);
  return problem;
}

/** The trial handshake cannot check names, because it does not know by which ones others reach this node. */
function warnOfLostNames(previous: string, cert: string, { certFile }: TlsOptions, logger: Logger): void {
  const kept = new Set(alternativeNames(cert));
  const names = alternativeNames(previous).filter(
    (name) => /^(DNS|IP Address):/.test(name) && !kept.has(name),
  );
  if (names.length === 0) return;
  logger.warn(
    { certFile, names, needsAction: true },
    "the renewed certificate lacks names of the previous one: new connections fail if they use a name that it does not cover",
  );
}

function alternativeNames(cert: string): readonly string[] {
  return new X509Certificate(cert).subjectAltName?.split(", ") ?? [];
}

/** Returns the options of a TLS listener. With a CA, clients need a certificate from it unless certificates are optional. */
function serverTls(
  { cert, key, ca }: TlsMaterial,
  isOptional: boolean | undefined,
  nowMs: number,
): ServerTls {
  return ca === undefined
    ? { cert, key }
    : {
        cert,
        key,
        ca: withTrustAnchors(ca, nowMs),
        requestCert: true,
        rejectUnauthorized: isOptional !== true,
      };
}

function connectionTls({ cert, key, ca }: TlsMaterial): ConnectionTls {
  return { ...trustOf(ca), cert, key };
}

/**
 * Without TLS, all traffic must stay on this host.
 * @throws TlsConfigInvalid naming the first address that is not a loopback address
 */
export function requireLoopback(addresses: Readonly<Record<string, HostAndPort | undefined>>): void {
  for (const [name, address] of Object.entries(addresses)) {
    if (address === undefined || isLoopbackHost(address.host)) continue;
    throw new TlsConfigInvalid(
      `${name} ${formatAddress(address)} can be reached from other hosts, but without TLS every host on the network can read and change all data: ` +
        "configure certificates (tls; --tls-cert, --tls-key, --tls-ca), or state that the network is trusted (insecurePeers; --insecure-peers)",
    );
  }
}

/** Whether the host is a loopback name or address. */
export function isLoopbackHost(host: string): boolean {
  if (isIPv6(host)) return host === "::1" || /^::ffff:127\./i.test(host);
  return host.toLowerCase() === "localhost" || /^127\.\d+\.\d+\.\d+$/.test(host);
}
