// The options of a process, however many groups it runs.

import type { NodeId } from "../../raft/core/types.js";
import type { LmdbStorageOptions } from "../../raft/storage/lmdb-storage.js";
import type { TransportLimits } from "../../raft/transport/limits.js";
import type { HostAndPort } from "../../rpc/dialing/address.js";
import type { ListenTarget } from "../../rpc/listeners/listen.js";
import type { Logger } from "../../util/logger.js";
import type { ConsoleMode } from "../http/console-files.js";
import type { AccessOptions } from "../security/access-options.js";
import type { TlsOptions } from "../security/tls.js";
import type { LogLevelControl } from "../services/admin-service.js";
import type { AddressList } from "./address-list.js";
import type { AddressOption, IdOption } from "./node-options.js";

/** The process-wide options that `embedRaftNode` and `startRaftHost` share. */
export interface HostOptions {
  /** The folder for logs, snapshots and state. It must not be shared with another process. */
  readonly dataDir: string;
  /** The node's id: 1 or higher, and unique in the cluster. Never reuse the id of a removed node. */
  readonly id: IdOption;
  /** The name of the cluster, which all its nodes share. Nodes with another one are rejected. */
  readonly clusterId: string;
  /**
   * The HTTP/2 address for peers and clients: `127.0.0.1:7001`, or `{ host, port }`. Port 0 selects a free port. With `false`, the
   * node does not listen: pass its `adapterOptions()` to your own server.
   */
  readonly listen: AddressOption | false;
  /**
   * The `host:port` at which others reach `listen`. Defaults to this node's address in `members`, or else is derived from
   * `listen`.
   */
  readonly advertise?: string | undefined;
  /** An HTTP/1.1 address for JSON calls and the console. Default: none. */
  readonly http?: AddressOption | undefined;
  /** The web console on the `http` listener: `on`, `read-only` or `off`. Its files contain no data. Default `on`. */
  readonly console?: ConsoleMode | undefined;
  /**
   * An address for clients only. It serves the same as `listen` over HTTP/2, except the peer services. Without TLS it also serves
   * the same as `http`. Default: none.
   */
  readonly clients?: AddressOption | undefined;
  /** The `host:port` at which clients reach this node, for member lists. Default: derived from `clients`. */
  readonly advertiseClients?: string | undefined;
  /** An address that serves only the probes, over plain HTTP/1.1 even if the node uses TLS. Default: none. */
  readonly probes?: AddressOption | undefined;
  /**
   * Certificates for the listeners and for connections to other nodes. Either all nodes of a cluster use TLS or none does.
   * Without it (the default), `listen`, `http` and `advertise` must be loopback addresses.
   */
  readonly tls?: TlsOptions | undefined;
  /**
   * Accepts peers and clients from other hosts without TLS. Use it only on a trusted network: without tokens, every host on
   * it has full access. Default false.
   */
  readonly insecurePeers?: boolean | undefined;
  /** Access control. By default, callers on this host or with a verified certificate have full access, unless `expose` or `routes` limits them. */
  readonly access?: AccessOptions | undefined;
  /**
   * The origins, such as `https://app.example`, whose pages may call your own services at `http` and `clients`. Only tokens limit what
   * their visitors can do. Default: none.
   */
  readonly allowedOrigins?: readonly string[] | undefined;
  /** A structured logger, such as one of `pino`. Default: problems that need a person become process warnings. */
  readonly logger?: Logger | undefined;
  /** Lets RaftAdminService.LogLevel change the level of `logger`. By default the level cannot be changed. */
  readonly logLevel?: LogLevelControl | undefined;
  /** The log's quota and the free disk space that it requires. See the options of `LmdbStorage`. */
  readonly log?: Pick<LmdbStorageOptions, "space" | "freeBytes" | "compactFileBytes"> | undefined;
  /** Limits on connections, messages and snapshot transfers. */
  readonly transportLimits?: Partial<TransportLimits> | undefined;
  /** How long calls in flight may take to finish when the node is closed. Default 2,000. */
  readonly shutdownGraceMs?: number | undefined;
}

export const HOST_OPTION_NAMES: readonly string[] = Object.keys({
  dataDir: true,
  id: true,
  clusterId: true,
  listen: true,
  advertise: true,
  http: true,
  console: true,
  clients: true,
  advertiseClients: true,
  probes: true,
  tls: true,
  insecurePeers: true,
  access: true,
  allowedOrigins: true,
  logger: true,
  logLevel: true,
  log: true,
  transportLimits: true,
  shutdownGraceMs: true,
} satisfies Record<keyof HostOptions, true>);

export const LOG_OPTION_NAMES: readonly string[] = Object.keys({
  space: true,
  freeBytes: true,
  compactFileBytes: true,
} satisfies Record<keyof NonNullable<HostOptions["log"]>, true>);

/** The host options after validation. */
export type CheckedHostOptions = Omit<HostOptions, "id" | "listen" | "http" | "clients" | "probes"> & {
  /** How long a process may be silent before it counts as lost. Only set in a process with many groups. */
  readonly electionTimeoutMs?: number | undefined;
  readonly id: NodeId;
  /** If it is set, `id` is only for an empty folder. Any other folder keeps its own. */
  readonly addressList?: AddressList | undefined;
  /** True if `advertise` was not given, and is this node's entry in `members`. */
  readonly isAdvertiseFromMembers?: boolean | undefined;
  /** Undefined if the application's server serves the node. `advertise` is set then. */
  readonly listen: HostAndPort | undefined;
  readonly http: HostAndPort | undefined;
  readonly clients: HostAndPort | undefined;
  readonly probes?: HostAndPort | undefined;
};

/** The validated options, with the addresses that this process has reserved. */
export type ListeningOptions = CheckedHostOptions & {
  readonly listen: ListenTarget | undefined;
  readonly http: ListenTarget | undefined;
  readonly clients: ListenTarget | undefined;
  readonly probes?: ListenTarget | undefined;
};
