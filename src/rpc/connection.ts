// Describes the client of a connection, for authorization that needs more than headers.

import { EventEmitter } from "node:events";
import { isIPv6, type Socket } from "node:net";
import { type PeerCertificate, TLSSocket } from "node:tls";
import { type ContextValues, createContextKey, createContextValues } from "@connectrpc/connect";

export interface Connection {
  /** Empty when the connection is gone already. */
  readonly remoteAddress: string;
  readonly isEncrypted: boolean;
  /** The client presented a certificate that was verified. */
  readonly isCertified: boolean;
  /** The names in the client's certificate (common name, DNS names), if it presented one that was verified. */
  readonly certificateNames: readonly string[];
  /** The common name of that certificate. Of several, this is the last one, as in etcd. */
  readonly commonName?: string | undefined;
  /** Calls the listener once, when the connection has closed. Absent if that cannot be observed. */
  readonly onClose?: ((listener: () => void) => void) | undefined;
}

const UNKNOWN: Connection = {
  remoteAddress: "",
  isEncrypted: false,
  isCertified: false,
  certificateNames: [],
};

/** The context value that holds the connection of a call. */
export const connectionKey = createContextKey<Connection>(UNKNOWN, { description: "connection" });

const known = new WeakMap<object, Connection>();

/** Inspects the socket once, and caches the result for as long as `owner` lives. */
export function connectionOf(owner: object, socketOf: () => Socket | undefined): Connection {
  let connection = known.get(owner);
  if (connection === undefined) {
    connection = inspect(owner, socketOf);
    known.set(owner, connection);
  }
  return connection;
}

export function valuesOf(connection: Connection): ContextValues {
  return createContextValues().set(connectionKey, connection);
}

export function isLoopback(address: string): boolean {
  // A shortcut: this runs for every call, and `isIPv6` is slow.
  if (address.startsWith("127.")) return true;
  const plain = isIPv6(address) ? address.replace(/^::ffff:/i, "") : address;
  return plain === "::1" || plain.startsWith("127.");
}

/** The owner is a socket or an HTTP/2 session. The socket of a `node:http2` request would report the end of its stream instead. */
function closeObserver(owner: object): Connection["onClose"] {
  if (!(owner instanceof EventEmitter && "destroyed" in owner)) return undefined;
  return (listener) => {
    if (owner.destroyed === true) queueMicrotask(listener);
    else owner.once("close", listener);
  };
}

function inspect(owner: object, socketOf: () => Socket | undefined): Connection {
  try {
    const socket = socketOf();
    if (socket === undefined) return UNKNOWN;
    const remoteAddress = socket.remoteAddress ?? "";
    const onClose = closeObserver(owner);
    if (!(socket instanceof TLSSocket)) {
      return { remoteAddress, onClose, isEncrypted: false, isCertified: false, certificateNames: [] };
    }
    const certificate = verifiedCertificate(socket);
    return {
      remoteAddress,
      onClose,
      isEncrypted: true,
      isCertified: certificate !== undefined,
      certificateNames: certificate === undefined ? [] : namesOf(certificate),
      commonName: certificate && commonNameOf(certificate),
    };
  } catch {
    // The getters of a socket throw once it has been detached from its session.
    return UNKNOWN;
  }
}

/** `authorized` alone is no proof: a TLS 1.3 session that is resumed counts as authorized without any certificate. */
function verifiedCertificate(socket: TLSSocket): PeerCertificate | undefined {
  if (!socket.authorized) return undefined;
  const certificate: Partial<PeerCertificate> = socket.getPeerCertificate();
  return isCertificate(certificate) ? certificate : undefined;
}

/** Node returns an empty object if there is no certificate. */
function isCertificate(certificate: Partial<PeerCertificate>): certificate is PeerCertificate {
  return certificate.raw !== undefined;
}

function commonNameOf(certificate: PeerCertificate): string | undefined {
  return commonNamesOf(certificate).at(-1) || undefined;
}

function commonNamesOf({ subject }: Partial<PeerCertificate>): string[] {
  return [subject?.CN ?? []].flat();
}

/** These names can make the client a node, so an ambiguous common name does not count. */
function namesOf(certificate: PeerCertificate): string[] {
  const commonNames = commonNamesOf(certificate);
  const names = commonNames.length === 1 ? commonNames : [];
  for (const part of (certificate.subjectaltname ?? "").split(", ")) {
    if (part.startsWith("DNS:")) names.push(part.slice("DNS:".length));
  }
  return names;
}
