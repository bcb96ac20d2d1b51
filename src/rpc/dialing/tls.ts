// Validates the certificates with which a client or a node connects.

import { createPrivateKey, X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { parseCertificates } from "../../util/pem.js";
import { messageOf } from "../../util/thrown.js";

/**
 * Thrown when the TLS configuration is invalid. The message is written for operators. If a file is the problem, `cause` is set
 * and the file may be fixed later. Without a `cause`, a setting is wrong.
 */
export class TlsConfigInvalid extends Error {
  override readonly name = "TlsConfigInvalid";
}

/** PEM strings, as Node.js accepts them for servers and clients. */
export interface TlsMaterial {
  readonly cert: string;
  readonly key: string;
  readonly ca?: string;
}

/** The TLS settings of a client, as the contents of PEM files. */
export interface ClientTls {
  /** The CA certificates to trust. Default: those that Node.js trusts. */
  readonly ca?: string | Buffer | undefined;
  /** The client certificate for a cluster with mutual TLS. Requires `key`. */
  readonly cert?: string | Buffer | undefined;
  readonly key?: string | Buffer | undefined;
}

/** The TLS options of an outgoing connection. */
export interface ConnectionTls extends Partial<TlsMaterial> {
  readonly allowPartialTrustChain?: boolean;
}

/** Returns the TLS options of a client. @throws TlsConfigInvalid if the certificate and key do not match, or one is missing */
export function clientTls(tls: ClientTls): ConnectionTls {
  const [ca, cert, key] = [tls.ca, tls.cert, tls.key].map((pem) => pem?.toString());
  if (ca !== undefined) requireCertificate(ca, "the cluster's CA certificates");
  if (cert === undefined && key === undefined) return trustOf(ca);
  if (cert === undefined || key === undefined) {
    throw new TlsConfigInvalid(
      `a client's ${cert === undefined ? "key requires a certificate" : "certificate requires a key"}`,
    );
  }
  requireUsable({ cert, key }, "the client's certificate and key");
  return { ...trustOf(ca), cert, key };
}

/** An intermediate CA is trusted without its root. */
export function trustOf(ca: string | undefined): ConnectionTls {
  return ca === undefined ? {} : { ca, allowPartialTrustChain: true };
}

/** @throws TlsConfigInvalid naming `where` if the certificate or key is invalid, or if they do not match */
export function requireUsable({ cert, key }: TlsMaterial, where: string): void {
  requireCertificate(cert, where);
  try {
    createSecureContext({ cert, key });
    // OpenSSL keeps one key for each algorithm, and compares a key only with a certificate of the same algorithm.
    if (!new X509Certificate(cert).checkPrivateKey(createPrivateKey(key)))
      throw new Error("the key types differ");
  } catch (error) {
    throw new TlsConfigInvalid(
      `${where} are not a certificate and its private key, as PEM without a passphrase: ${messageOf(error)}`,
      { cause: error },
    );
  }
}

export function requireCertificate(pem: string, where: string): void {
  try {
    parseCertificates(pem);
  } catch (error) {
    throw new TlsConfigInvalid(`${where}: ${messageOf(error)}`, { cause: error });
  }
}
