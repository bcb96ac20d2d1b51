// Reads the certificates of a PEM file, and prepares a CA file for OpenSSL.

import { X509Certificate } from "node:crypto";
import { messageOf } from "./thrown.js";

const BEGIN = /^[ \t\uFEFF]*-----BEGIN [A-Z0-9 ]*CERTIFICATE-----/m;
const BEFORE_BEGIN = new RegExp(`(?=${BEGIN.source})`, "m");

/** The extended key usages of TLS, with their DER encoding. */
const PURPOSES: ReadonlyMap<string, Buffer> = new Map([
  ["1.3.6.1.5.5.7.3.1", Buffer.from("06082b06010505070301", "hex")],
  ["1.3.6.1.5.5.7.3.2", Buffer.from("06082b06010505070302", "hex")],
]);
const DER_SEQUENCE = 0x30;

/**
 * Parses every certificate of a file. OpenSSL stops at the first invalid one, and silently ignores the rest.
 * @throws Error that says which certificate is invalid, or that there is none
 */
export function parseCertificates(pem: string): readonly X509Certificate[] {
  const blocks = pem.split(BEFORE_BEGIN).filter((block) => BEGIN.test(block));
  if (blocks.length === 0) throw new Error("it has no PEM certificate");
  return blocks.map((block, at) => {
    try {
      return new X509Certificate(block);
    } catch (error) {
      const which = `certificate ${at + 1} of ${blocks.length}`;
      throw new Error(`${which} is incomplete or damaged: ${messageOf(error)}`, { cause: error });
    }
  });
}

/** Returns the intermediate CAs of a file that does not hold their issuers. */
export function rootlessAuthorities(pem: string): readonly X509Certificate[] {
  const all = parseCertificates(pem);
  return all.filter((one) => one.ca && !all.some((other) => one.checkIssued(other)));
}

/**
 * Returns a CA file in which intermediate CAs are trust anchors, as in Go. OpenSSL trusts only roots, unless a certificate
 * carries trust settings; Node's servers do not pass on `allowPartialTrustChain`. OpenSSL checks neither the dates nor the
 * purposes of such an anchor, so the result is only valid until one of them begins or expires.
 */
export function withTrustAnchors(pem: string, nowMs: number): string {
  const anchors = rootlessAuthorities(pem).filter(
    ({ validFrom, validTo }) => Date.parse(validFrom) <= nowMs && nowMs < Date.parse(validTo),
  );
  if (anchors.length === 0) return pem;
  const mark = (block: string): string => {
    if (!/^\uFEFF?-----BEGIN CERTIFICATE-----/.test(block)) return block;
    const { raw } = new X509Certificate(block);
    const anchor = anchors.find((candidate) => candidate.raw.equals(raw));
    return (anchor && asTrusted(anchor)) ?? block;
  };
  return pem.split(BEFORE_BEGIN).map(mark).join("");
}

/** Encodes a certificate as `openssl x509 -addtrust` does. Undefined if it must not be used for TLS. */
function asTrusted({ raw, keyUsage }: X509Certificate): string | undefined {
  // Despite its name and type, this is the extended key usage, and undefined if the certificate has no restriction.
  const allowed: readonly string[] = keyUsage ?? [...PURPOSES.keys()];
  const purposes = allowed.flatMap((purpose) => PURPOSES.get(purpose) ?? []);
  if (purposes.length === 0) return undefined;
  const settings = sequence(sequence(Buffer.concat([...new Set(purposes)])));
  const lines =
    Buffer.concat([raw, settings])
      .toString("base64")
      .match(/.{1,64}/g) ?? [];
  return ["-----BEGIN TRUSTED CERTIFICATE-----", ...lines, "-----END TRUSTED CERTIFICATE-----", ""].join(
    "\n",
  );
}

/** @param content at most 127 bytes */
function sequence(content: Buffer): Buffer {
  return Buffer.concat([Buffer.from([DER_SEQUENCE, content.length]), content]);
}
