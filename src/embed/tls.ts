// Certificates of a node: read from files, checked, and read again while the node runs. And the rule that nothing leaves this
// machine unencrypted unless that is configured.

import { X509Certificate } from "node:crypto";
import { isIPv6 } from "node:net";
import { createSecureContext } from "node:tls";
import type { Cancel, Clock, Logger } from "../node/ports.js";
import { formatAddress, type HostAndPort } from "../services/address.js";
import { messageOf } from "../util/thrown.js";
import { type CertificateExpiry, ExpiryWarnings, expiryOf } from "./certificate-expiry.js";
import { Reloader } from "./files/reloader.js";
import { readPem } from "./files/text-file.js";

/**
 * TLS that must not be used as it is configured; the message is a sentence for operators. The `cause` is what is wrong with a file, which
 * may be put right meanwhile; without one it is a setting.
 */
export class TlsConfigInvalid extends Error {
  override readonly name = "TlsConfigInvalid";
}

/** The files are PEM. They are read again while the node runs: replacing them renews the certificates. */
export interface TlsOptions {
  /** The certificate of this node, with its chain. Its names must hold the host that others dial. */
  readonly certFile: string;
  readonly keyFile: string;
  /**
   * The authorities that sign peers and clients. Present: mutual TLS, nothing gets in without a certificate of theirs. Absent:
   * this node verifies others by the authorities that Node.js trusts, but clients that connect to it need no certificate: only
   * tokens tell who calls.
   */
  readonly caFile?: string | undefined;
  /**
   * With `caFile`: clients may also come without a certificate; their tokens say who they are. A caller with a certificate of one
   * of these authorities is a peer, or counts as a client with a certificate. Default false.
   */
  readonly optionalClientCertificates?: boolean | undefined;
  /** Names of which a peer's certificate must hold one (common name or DNS name). Default: any. Needs `caFile`. */
  readonly peerNames?: readonly string[] | undefined;
  /** How often the files are looked at. 0 or Infinity: only by `reloadTls()`. Default 10,000. */
  readonly reloadIntervalMs?: number | undefined;
}

/** PEM texts, as Node.js takes them for servers and for clients. */
export interface TlsMaterial {
  readonly cert: string;
  readonly key: string;
  readonly ca?: string;
}

/** What a client of a cluster with TLS shows and trusts; PEM texts. */
export interface ClientTls {
  /** Default: the authorities that Node.js trusts. */
  readonly ca?: string | undefined;
  /** For clusters with mutual TLS; goes with `key`. */
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
}

export interface CertificatesOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Milliseconds since the epoch. Default: `Date.now`. */
  readonly dateMs?: (() => number) | undefined;
}

const DEFAULT_RELOAD_INTERVAL_MS = 10_000;

export class Certificates {
  readonly #files: TlsOptions;
  readonly #options: CertificatesOptions;
  readonly #listeners = new Set<(material: TlsMaterial) => void>();
  readonly #reloader: Reloader;
  readonly #expiryWatch: ExpiryWarnings;
  #current: TlsMaterial;
  #expiry: CertificateExpiry;
  /** A refused pair of files is told once, not at every look. */
  #refusal: string | undefined;
  #cancelCheck: Cancel = () => {};
  #isClosed = false;

  private constructor(files: TlsOptions, options: CertificatesOptions, material: TlsMaterial) {
    this.#files = files;
    this.#options = options;
    this.#current = material;
    this.#expiry = expiryOf(material);
    this.#expiryWatch = new ExpiryWarnings(options.logger, options.dateMs ?? Date.now);
    this.#expiryWatch.check(this.#expiry);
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
    if (files.peerNames?.length === 0) {
      throw new TlsConfigInvalid("the list of peer names is empty: name the peers, or leave it out");
    }
    const material = await read(files);
    warnOfOwnName(material, files, options.logger);
    return new Certificates(files, options, material);
  }

  /** As of the last time that the files made sense. */
  get current(): TlsMaterial {
    return this.#current;
  }

  /** When the current ones end. */
  get expiry(): CertificateExpiry {
    return this.#expiry;
  }

  onRenewed(listener: (material: TlsMaterial) => void): void {
    this.#listeners.add(listener);
  }

  /**
   * Looks at the files now. Resolves with whether they were renewed. Files that do not fit together, as while they
   * are being replaced, change nothing: they are logged once and looked at again later. Connections that are open
   * keep what they were opened with.
   */
  reload(): Promise<boolean> {
    return this.#reloader.reload();
  }

  close(): void {
    this.#isClosed = true;
    this.#reloader.close();
    this.#cancelCheck();
    this.#listeners.clear();
  }

  async #reload(): Promise<boolean> {
    const { logger } = this.#options;
    this.#expiryWatch.check(this.#expiry);
    try {
      const { cert, key, ca } = this.#current;
      const found = await read(this.#files);
      const nowMs = (this.#options.dateMs ?? Date.now)();
      const problem = found.cert === cert ? undefined : dateProblem(found.cert, nowMs);
      // Authorities often issue in advance. The authorities in the file do not wait for that.
      const isKept = problem !== undefined && dateProblem(cert, nowMs) === undefined;
      const material = isKept ? { ...found, cert, key } : found;
      this.#refuse(isKept ? `${this.#files.certFile} ${problem}` : undefined);
      this.#reloadWhenValid(isKept ? found.cert : undefined, nowMs);
      if (material.cert === cert && material.key === key && material.ca === ca) return false;
      this.#current = material;
      this.#expiry = expiryOf(material);
      this.#expiryWatch.reset();
      this.#expiryWatch.check(this.#expiry);
      warnOfOwnName(material, this.#files, logger);
      for (const listener of this.#listeners) listener(material);
      const { validTo } = new X509Certificate(material.cert);
      logger.info({ certFile: this.#files.certFile, validTo }, "certificates were renewed");
      return true;
    } catch (error) {
      this.#refuse(messageOf(error));
      return false;
    }
  }

  /** No other reload may run: the files have not changed then. @param cert undefined: none is waited for */
  #reloadWhenValid(cert: string | undefined, nowMs: number): void {
    this.#cancelCheck();
    const waitMs = cert === undefined ? 0 : Date.parse(new X509Certificate(cert).validFrom) - nowMs;
    if (waitMs > 0 && !this.#isClosed)
      this.#cancelCheck = this.#options.clock.after(waitMs, () => void this.reload());
  }

  /** @param refusal what is wrong with the files; undefined: nothing */
  #refuse(refusal: string | undefined): void {
    if (refusal !== undefined && refusal !== this.#refusal) {
      const message = "the renewed certificates cannot be used: the previous ones stay in use";
      this.#options.logger.error({ error: refusal }, message);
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

/** @throws TlsConfigInvalid naming `where` when certificate and key are none, or not a pair. */
function requireUsable({ cert, key }: TlsMaterial, where: string): void {
  requireCertificate(cert, where);
  try {
    createSecureContext({ cert, key });
  } catch (error) {
    throw new TlsConfigInvalid(
      `${where} are not a certificate and its private key, as PEM without a passphrase: ${messageOf(error)}`,
      { cause: error },
    );
  }
}

/** Why the certificate is not valid now; undefined: it is. */
function dateProblem(cert: string, nowMs: number): string | undefined {
  const { validFrom, validTo } = new X509Certificate(cert);
  if (Date.parse(validTo) <= nowMs) return `has expired on ${validTo}`;
  return Date.parse(validFrom) > nowMs
    ? `is valid only from ${validFrom} on, and is used from then on`
    : undefined;
}

function requireCertificate(pem: string, where: string): void {
  try {
    new X509Certificate(pem);
  } catch (error) {
    throw new TlsConfigInvalid(`${where}: it has no PEM certificate: ${messageOf(error)}`, { cause: error });
  }
}

/** Lists of peer names are mostly the same on every node: a node that is not on its own will be refused by the others. */
function warnOfOwnName({ cert }: TlsMaterial, { certFile, peerNames }: TlsOptions, logger: Logger): void {
  if (peerNames === undefined) return;
  const { subject, subjectAltName = "" } = new X509Certificate(cert);
  const names = new Set([
    ...subject.split("\n").flatMap((part) => (part.startsWith("CN=") ? [part.slice(3)] : [])),
    ...subjectAltName.split(", ").flatMap((part) => (part.startsWith("DNS:") ? [part.slice(4)] : [])),
  ]);
  if (peerNames.some((name) => names.has(name))) return;
  logger.warn(
    { certFile, names: [...names], peerNames },
    "this node's own certificate holds none of the allowed peer names: peers with the same list will refuse it",
  );
}

/** Options of a TLS listener: with an authority, only clients that it signed get in, unless certificates are optional. */
export function serverTls({ cert, key, ca }: TlsMaterial, optionalClientCertificates = false) {
  return ca === undefined
    ? { cert, key }
    : { cert, key, ca, requestCert: true, rejectUnauthorized: !optionalClientCertificates };
}

/** What a client connects with. @throws TlsConfigInvalid when certificate and key do not fit or one is missing. */
export function clientTls({ ca, cert, key }: ClientTls): { ca?: string; cert?: string; key?: string } {
  if (ca !== undefined) requireCertificate(ca, "the authorities of the cluster");
  if (cert === undefined && key === undefined) return ca === undefined ? {} : { ca };
  if (cert === undefined || key === undefined) {
    throw new TlsConfigInvalid(
      `a client's ${cert === undefined ? "key needs its certificate" : "certificate needs its key"}`,
    );
  }
  requireUsable({ cert, key }, "the client's certificate and key");
  return { ...(ca === undefined ? {} : { ca }), cert, key };
}

/**
 * Without TLS, everything has to stay on this machine.
 * @throws TlsConfigInvalid naming the address that does not.
 */
export function requireLoopback(addresses: Readonly<Record<string, HostAndPort | undefined>>): void {
  for (const [name, address] of Object.entries(addresses)) {
    if (address === undefined || isLoopbackHost(address.host)) continue;
    throw new TlsConfigInvalid(
      `${name} ${formatAddress(address)} can be reached from other machines, but without TLS every machine on the network can read and change all data: ` +
        "configure certificates (tls; --tls-cert, --tls-key, --tls-ca), or state that the network is trusted (insecurePeers; --insecure-peers)",
    );
  }
}

/** Whether what listens there, or is dialled there, stays on this machine. */
export function isLoopbackHost(host: string): boolean {
  if (isIPv6(host)) return host === "::1" || /^::ffff:127\./i.test(host);
  return host === "localhost" || /^127\.\d+\.\d+\.\d+$/.test(host);
}
