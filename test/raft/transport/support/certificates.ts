// Generates an authority and node certificates signed by it, with the minimum of DER-encoded X.509 that TLS needs.

import { generateKeyPairSync, type KeyObject, randomBytes, sign } from "node:crypto";

export interface Authority {
  readonly certificate: string;
  /** @param name several names become several common names */
  issue(name: string | readonly string[], terms?: Partial<Terms>): Identity;
  /** Issues an intermediate CA. */
  delegate(name: string, terms?: Partial<Terms>): Authority;
}

/** A certificate's validity. By default it is valid from 2020 to 2049, for every purpose. */
export interface Terms {
  /** The format is YYMMDD. */
  readonly from: string;
  readonly until: string;
  /** Restricts the certificate to server authentication. */
  readonly isForServersOnly: boolean;
  /** An additional URI among the subject alternative names. */
  readonly uri: string;
  /** An additional DNS name among the subject alternative names. */
  readonly dnsName: string;
  /** Gives the certificate an RSA key of this length instead of an EC key. */
  readonly rsaBits: number;
}

export interface Identity {
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
}

export function createAuthority(name: string): Authority {
  return authorityOf(name, undefined, {});
}

function authorityOf(
  name: string,
  parent: { readonly name: string; readonly key: KeyObject } | undefined,
  ownTerms: Partial<Terms>,
): Authority {
  const keys = generateKeyPairSync("ec", { namedCurve: "prime256v1" });
  const isAuthority = extension("551d13", der(0x30, Buffer.from([0x01, 0x01, 0xff])), true);
  const self = { name, key: keys.privateKey };
  const issuer = parent ?? self;
  const certificate = pem(
    signedCertificate(issuer.name, name, keys.publicKey, issuer.key, ownTerms, isAuthority),
  );
  return {
    certificate,
    delegate: (subject, terms = {}) => authorityOf(subject, self, terms),
    issue: (subject, terms = {}) => {
      const own =
        terms.rsaBits === undefined
          ? generateKeyPairSync("ec", { namedCurve: "prime256v1" })
          : generateKeyPairSync("rsa", { modulusLength: terms.rsaBits });
      const names = der(
        0x30,
        ...(typeof subject === "string" ? [der(0x82, Buffer.from(subject))] : []),
        der(0x82, Buffer.from("localhost")),
        der(0x87, Buffer.from([127, 0, 0, 1])),
        ...(terms.dnsName === undefined ? [] : [der(0x82, Buffer.from(terms.dnsName))]),
        ...(terms.uri === undefined ? [] : [der(0x86, Buffer.from(terms.uri))]),
      );
      return {
        cert: pem(
          signedCertificate(name, subject, own.publicKey, keys.privateKey, terms, extension("551d11", names)),
        ),
        key: own.privateKey.export({ type: "pkcs8", format: "pem" }).toString(),
        ca: certificate,
      };
    },
  };
}

const SERVER_AUTHENTICATION = der(0x06, Buffer.from("2b06010505070301", "hex"));
const ECDSA_WITH_SHA256 = der(0x30, der(0x06, Buffer.from("2a8648ce3d040302", "hex")));

function signedCertificate(
  issuer: string,
  subject: string | readonly string[],
  publicKey: KeyObject,
  issuerKey: KeyObject,
  { from = "200101", until = "490101", isForServersOnly }: Partial<Terms>,
  ...extensions: readonly Buffer[]
): Buffer {
  const usages = isForServersOnly === true ? [extension("551d25", der(0x30, SERVER_AUTHENTICATION))] : [];
  const serial = randomBytes(16);
  serial[0] = 0x11;
  const toBeSigned = der(
    0x30,
    der(0xa0, der(0x02, Buffer.from([2]))),
    der(0x02, serial),
    ECDSA_WITH_SHA256,
    distinguishedName(issuer),
    der(0x30, der(0x17, Buffer.from(`${from}000000Z`)), der(0x17, Buffer.from(`${until}000000Z`))),
    distinguishedName(subject),
    publicKey.export({ type: "spki", format: "der" }),
    der(0xa3, der(0x30, ...extensions, ...usages)),
  );
  const signature = sign("sha256", toBeSigned, issuerKey);
  return der(0x30, toBeSigned, ECDSA_WITH_SHA256, der(0x03, Buffer.from([0]), signature));
}

function distinguishedName(names: string | readonly string[]): Buffer {
  const commonName = der(0x06, Buffer.from("550403", "hex"));
  return der(
    0x30,
    ...[names].flat().map((name) => der(0x31, der(0x30, commonName, der(0x0c, Buffer.from(name))))),
  );
}

function extension(oid: string, value: Buffer, isCritical = false): Buffer {
  const critical = isCritical ? [Buffer.from([0x01, 0x01, 0xff])] : [];
  return der(0x30, der(0x06, Buffer.from(oid, "hex")), ...critical, der(0x04, value));
}

function der(tag: number, ...parts: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(parts);
  const { length } = content;
  if (length < 0x80) return Buffer.concat([Buffer.from([tag, length]), content]);
  if (length < 0x100) return Buffer.concat([Buffer.from([tag, 0x81, length]), content]);
  return Buffer.concat([Buffer.from([tag, 0x82, length >> 8, length & 0xff]), content]);
}

function pem(certificate: Buffer): string {
  const lines = certificate.toString("base64").match(/.{1,64}/g) ?? [];
  return `-----BEGIN CERTIFICATE-----\n${lines.join("\n")}\n-----END CERTIFICATE-----\n`;
}
