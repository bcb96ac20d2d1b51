// The option `access`, and the checks that it makes sense together with a node's other settings.

import { plainOptions } from "../../raft/core/plain-options.js";
import { formatAddress, type HostAndPort } from "../../rpc/dialing/address.js";
import type { Logger } from "../../util/logger.js";
import { describeUnknownOption } from "../../util/unknown-option.js";
import { ACCESS_ROLES, excludesGuests, type ServiceRoles } from "../services/access/access-policy.js";
import { AccessConfigInvalid, type TokenTable } from "../services/access/access-tokens.js";
import { isLoopbackHost, type TlsOptions } from "./tls.js";

/** Options for authentication and authorization. See docs/operate/security.md. */
export interface AccessOptions {
  /**
   * Path of a TOML file of `[[token]]` tables with `name`, `roles` and `sha256`. It is reloaded while the node runs. Without it
   * there are no tokens, and callers on this host or with a verified certificate have full access, unless `expose`, `routes` or
   * `serviceRoles` limits them.
   */
  readonly tokensFile?: string | undefined;
  /**
   * Path of a file with the token (role `peer`) that this node presents to other nodes. Required with tokens, unless TLS is
   * mutual.
   */
  readonly peerTokenFile?: string | undefined;
  /** Gives full access to callers without a token or certificate, from any address. Default false. */
  readonly anonymous?: boolean | undefined;
  /**
   * The roles that may call your own services, by full service name. With tokens, each list replaces the default, `admin`. Without
   * them, callers have the roles `client` and `metrics`, and may call a service that is not listed.
   */
  readonly serviceRoles?: ServiceRoles | undefined;
  /** How often the files are checked for changes. Default 1,000. */
  readonly reloadIntervalMs?: number | undefined;
}

export interface AccessSettings {
  readonly access?: AccessOptions | undefined;
  readonly tls?: TlsOptions | undefined;
  readonly insecurePeers?: boolean | undefined;
  /** Whether the node has `expose`, `routes` or `serviceRoles`, or runs in the program's server. */
  readonly statesLimit?: boolean | undefined;
  /** The addresses of this node, by option name. */
  readonly addresses: Readonly<Record<string, HostAndPort | undefined>>;
  /** Whether the cluster has, or may have, other nodes. */
  readonly hasPeers: boolean;
  readonly logger: Logger;
}

const OPTION_NAMES: readonly string[] = [
  "tokensFile",
  "peerTokenFile",
  "anonymous",
  "serviceRoles",
  "reloadIntervalMs",
] satisfies (keyof AccessOptions)[];

export function requiresTokens(access: AccessOptions | undefined): boolean {
  return access?.tokensFile !== undefined && access.anonymous !== true;
}

export function hasMutualTls(tls: TlsOptions | undefined): boolean {
  return (tls?.peer ?? tls)?.caFile !== undefined;
}

/** Whether a node requires tokens, but has no credentials for its own calls. Only a node without peers may run like that. */
export function lacksPeerCredentials({ access = {}, tls }: Pick<AccessSettings, "access" | "tls">): boolean {
  const hasCredentials = hasMutualTls(tls) || access.peerTokenFile !== undefined;
  return requiresTokens(access) && !hasCredentials;
}

/** @throws AccessConfigInvalid if peers would reject this node, or if remote callers could not be authenticated */
export function requireAuthentication({
  access = {},
  tls,
  insecurePeers,
  addresses,
  hasPeers,
}: AccessSettings): void {
  if (access.anonymous === true) return;
  if (access.tokensFile !== undefined) {
    if (!hasPeers || !lacksPeerCredentials({ access, tls })) return;
    throw new AccessConfigInvalid(
      "this node requires tokens but has none to authenticate to other nodes with: " +
        "configure a CA for mutual TLS (tls.caFile; --tls-ca), or a token with the role peer (access.peerTokenFile; --peer-token-file)",
    );
  }
  if (tls?.caFile !== undefined || insecurePeers === true) return;
  for (const [name, address] of Object.entries(addresses)) {
    if (hasMutualTls(tls) && (name === "listen" || name === "advertise")) continue;
    if (address === undefined || isLoopbackHost(address.host)) continue;
    throw new AccessConfigInvalid(
      `${name} ${formatAddress(address)} can be reached from other hosts, but callers are not authenticated: ` +
        "configure a CA for mutual TLS (tls.caFile; --tls-ca) or tokens (access.tokensFile; --tokens), or accept every caller (access.anonymous; --anonymous)",
    );
  }
}

export function warnOfOpenAccess(
  { access = {}, tls, statesLimit, logger }: AccessSettings,
  tokens: TokenTable | undefined,
  peerToken: string | undefined,
): void {
  if (tokens === undefined) {
    if (tls !== undefined && !hasMutualTls(tls) && (statesLimit !== true || access.anonymous === true)) {
      logger.warn(
        { certFile: tls.certFile, needsAction: true },
        "TLS without a CA (caFile, --tls-ca) and without tokens: traffic is encrypted, but every client that can connect may act as a node of the cluster",
      );
    }
    return;
  }
  if (access.anonymous === true) {
    logger.warn(
      { needsAction: true },
      "callers without a token have full access: restrict them once every client has a token",
    );
  }
  if (peerToken !== undefined && tokens.find(peerToken)?.roles.includes("peer") !== true) {
    logger.warn(
      { file: access.peerTokenFile, needsAction: true },
      "the peer token of this node is not among its own tokens with the role peer: nodes with the same file will refuse it",
    );
  }
}

/** A class may have helpers beside its options. If it has no option at all, its getters are kept, and reported as misspelt. */
export function plainAccessOptions(access: AccessOptions): AccessOptions {
  if (typeof access !== "object")
    throw new AccessConfigInvalid(
      `access must be an object, as in { tokensFile }, but is a ${typeof access}`,
    );
  const hasOption = OPTION_NAMES.some((name) => name in access || Reflect.get(access, name) !== undefined);
  return plainOptions(access, hasOption ? OPTION_NAMES : undefined);
}

/** A misspelt option would leave the node without the authentication that its owner expects. */
export function checkAccessOptions(access: AccessOptions): void {
  const problem = describeUnknownOption(access, { names: OPTION_NAMES, owner: "access", path: "access." });
  if (problem !== undefined) throw new AccessConfigInvalid(problem);
  if (access.serviceRoles instanceof Map)
    throw new AccessConfigInvalid("access.serviceRoles must be a plain object: pass Object.fromEntries(map)");
  for (const roles of Object.values(access.serviceRoles ?? {})) {
    if (Array.isArray(roles) && roles.every((role) => ACCESS_ROLES.includes(role))) continue;
    throw new AccessConfigInvalid(
      'access.serviceRoles must list the roles of each service, as in { "shop.v1.Carts": ["client", "admin"] }',
    );
  }
  // With a token file, `anonymous` is a step in the introduction of tokens.
  if (access.anonymous !== true || access.tokensFile !== undefined) return;
  const [reserved] =
    Object.entries(access.serviceRoles ?? {}).find(([, roles]) => excludesGuests(roles)) ?? [];
  if (reserved === undefined) return;
  throw new AccessConfigInvalid(
    `access.serviceRoles restricts ${reserved}, but access.anonymous lets every caller do everything: remove one of them`,
  );
}
