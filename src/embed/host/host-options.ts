// What a program says of a process that runs nodes, however many there are in it.

import type { NodeId } from "../../core/types.js";
import type { Logger } from "../../node/ports.js";
import type { TransportLimits } from "../../rpc/limits.js";
import type { ListenTarget } from "../../rpc/listeners/listen.js";
import type { HostAndPort } from "../../services/address.js";
import type { LogLevelControl } from "../../services/admin-service.js";
import type { LmdbStorageOptions } from "../../storage/lmdb-storage.js";
import type { AccessOptions } from "../access.js";
import type { AddressOption, IdOption } from "../node-options.js";
import type { TlsOptions } from "../tls.js";

export interface HostOptions {
  /** The folder of this process alone: logs, snapshots and states are kept in it. */
  readonly dataDir: string;
  /** 1 or higher, unique in the cluster, for ever: a removed node's id is not used again. */
  readonly id: IdOption;
  readonly clusterId: string;
  /**
   * The HTTP/2 address for peers and clients: `127.0.0.1:7001`, or `{ host, port }`. Port 0 selects a free port. With `false`, the
   * node does not listen: pass its `adapterOptions()` to your own server.
   */
  readonly listen: AddressOption | false;
  /** `host:port` where others reach `listen`. Default: this node's address in `members`, else made from `listen`. */
  readonly advertise?: string | undefined;
  /** HTTP/1.1 for JSON. Default: none. */
  readonly http?: AddressOption | undefined;
  /**
   * For clients alone: what `listen` serves, without what peers need. HTTP/2 and, without TLS, what `http` serves too.
   * Default: none.
   */
  readonly clients?: AddressOption | undefined;
  /**
   * Certificates, for both listeners and for the connections to other nodes: all nodes of a cluster have TLS, or none.
   * Default: none, and then `listen`, `http` and `advertise` must stay on this machine.
   */
  readonly tls?: TlsOptions | undefined;
  /**
   * Without TLS, let peers and clients on other machines in: the network between them is trusted. Without tokens,
   * every machine on it may do everything. Default false.
   */
  readonly insecurePeers?: boolean | undefined;
  /** Who may do what. Default: who calls from this machine, or with a verified certificate, may do everything. */
  readonly access?: AccessOptions | undefined;
  readonly logger?: Logger | undefined;
  /** How RaftAdminService.LogLevel changes how much that logs. Default: it does not. */
  readonly logLevel?: LogLevelControl | undefined;
  /** How much room the log may take, and how much must be left for it; see the options of `LmdbStorage`. */
  readonly log?: Pick<LmdbStorageOptions, "space" | "freeBytes" | "compactFileBytes"> | undefined;
  readonly transportLimits?: Partial<TransportLimits> | undefined;
  /** How long open calls may take to end when the node is closed. Default 2,000. */
  readonly shutdownGraceMs?: number | undefined;
}

/** As they were checked. */
export type CheckedHostOptions = Omit<HostOptions, "id" | "listen" | "http" | "clients"> & {
  /** After which a silent process counts as lost; only where there are many groups. */
  readonly electionTimeoutMs?: number | undefined;
  readonly id: NodeId;
  /** Undefined if the application's server serves the node. `advertise` is set then. */
  readonly listen: HostAndPort | undefined;
  readonly http: HostAndPort | undefined;
  readonly clients: HostAndPort | undefined;
};

/** With the addresses that are held for this process. */
export type ListeningOptions = CheckedHostOptions & {
  readonly listen: ListenTarget | undefined;
  readonly http: ListenTarget | undefined;
  readonly clients: ListenTarget | undefined;
};
