// The certificates of a node: one set for everything, or one for peers and one for clients.

import type { X509Certificate } from "node:crypto";
import { TlsConfigInvalid } from "../../rpc/dialing/tls.js";
import type { Logger } from "../../util/logger.js";
import { parseCertificates } from "../../util/pem.js";
import type { CertificateExpiry } from "./expiry.js";
import { Certificates, type CertificatesOptions, type TlsOptions } from "./tls.js";

const USERS_SETTING = "certificates as users (certificateUsers, --tls-cert-users)";

/** Returns the settings of `listen` and of the connections to other nodes. */
export function peerTls(tls: TlsOptions): TlsOptions {
  const { peer, peerNames, reloadIntervalMs } = tls;
  return peer === undefined ? tls : { ...peer, peerNames, reloadIntervalMs };
}

const PEER_NAMES_REMEDY =
  "list a name that only the nodes' certificates have (peerNames, --tls-peer-names), or give them a CA of their own (peer, --tls-peer-ca)";

export class NodeCertificates {
  readonly #sets: readonly Certificates[];

  private constructor(
    /** Used by `listen` and by the connections to other nodes. */
    readonly peers: Certificates,
    /** Used by the listeners that serve only clients. */
    readonly clients: Certificates,
    private readonly clientsMayActAsNodes: boolean,
  ) {
    this.#sets = [...new Set([peers, clients])];
  }

  /** Reads and checks the files. @throws TlsConfigInvalid */
  static async load(tls: TlsOptions, options: CertificatesOptions): Promise<NodeCertificates> {
    const { peer, caFile, certificateUsers } = tls;
    if (certificateUsers === true && caFile === undefined) {
      throw new TlsConfigInvalid(`${USERS_SETTING} need the CA that signs them (caFile, --tls-ca)`);
    }
    if (peer !== undefined && typeof peer.caFile !== "string") {
      throw new TlsConfigInvalid("separate peer certificates need their CA (peer.caFile, --tls-peer-ca)");
    }
    const peers = await Certificates.load(peerTls(tls), options);
    let clients = peers;
    try {
      if (peer !== undefined) clients = await Certificates.load({ ...tls, peerNames: undefined }, options);
      const clientsMayActAsNodes = tls.peerNames === undefined && shareCa(peers, clients);
      if (clientsMayActAsNodes) checkSharedCa(tls, options.logger);
      return new NodeCertificates(peers, clients, clientsMayActAsNodes);
    } catch (error) {
      peers.close();
      clients.close();
      throw error;
    }
  }

  /** Call it if the node limits its callers. @throws TlsConfigInvalid if their certificates would bypass that limit */
  requirePeerNames(): void {
    if (!this.clientsMayActAsNodes) return;
    throw new TlsConfigInvalid(
      `every certificate of the CA could act as a node and copy all data, whatever tokens, expose and routes allow: ${PEER_NAMES_REMEDY}`,
    );
  }

  /** The earliest expiry of either set. */
  get expiry(): CertificateExpiry {
    const expiries = this.#sets.map(({ expiry }) => expiry);
    const authorities = expiries.flatMap(({ authorityMs }) => authorityMs ?? []);
    return {
      certificateMs: Math.min(...expiries.map(({ certificateMs }) => certificateMs)),
      ...(authorities.length > 0 && { authorityMs: Math.min(...authorities) }),
    };
  }

  /** The problem of either set. That of the peers comes first, because it can stop the cluster. */
  get problem(): string | undefined {
    return this.peers.problem ?? this.clients.problem;
  }

  /** Checks the files now, and resolves with true if any certificate was renewed. */
  async reload(): Promise<boolean> {
    return (await Promise.all(this.#sets.map((set) => set.reload()))).includes(true);
  }

  close(): void {
    for (const set of this.#sets) set.close();
  }
}

/** Whether a CA of one set is also a CA of the other, or has issued one: a certificate that comes with its chain then passes both. */
function shareCa(one: Certificates, other: Certificates): boolean {
  const [ones = [], others = []] = [one, other].map(({ current: { ca } }) =>
    ca === undefined ? [] : parseCertificates(ca),
  );
  const hasIssued = (issuer: X509Certificate, issued: X509Certificate): boolean =>
    issued.checkIssued(issuer) && issued.verify(issuer.publicKey);
  return ones.some((a) => others.some((b) => a.raw.equals(b.raw) || hasIssued(a, b) || hasIssued(b, a)));
}

/** Without peer names, a client whose CA also signs the nodes counts as a node, and a node can act in the name of any user. */
function checkSharedCa({ peer, certificateUsers }: TlsOptions, logger: Logger): void {
  if (certificateUsers === true) {
    throw new TlsConfigInvalid(
      `${USERS_SETTING} need a way to distinguish nodes from clients: ${PEER_NAMES_REMEDY}`,
    );
  }
  if (peer !== undefined)
    logger.warn(
      { needsAction: true },
      `one CA signs clients and nodes, so every client may act as a node: ${PEER_NAMES_REMEDY}`,
    );
}
