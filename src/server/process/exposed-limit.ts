// Makes `expose`, `routes` and `serviceRoles` a limit for a process without tokens: gives it a local token, and a way to ask the other
// members for theirs.

import { AccessService } from "../../gen/raftnode/access_pb.js";
import { bearer } from "../../protocol/bearer.js";
import type { ConnectDialer } from "../../protocol/connect-dialer.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import type { Logger } from "../../util/logger.js";
import { isSameAddress } from "../../util/same-address.js";
import type { NodeAccess } from "../security/access.js";
import { openLocalToken } from "../security/local-token.js";
import type { NodeCertificates } from "../security/node-certificates.js";
import { NO_LOCAL_TOKEN } from "../services/access/access-tokens.js";
import { advertisedAddress } from "./addresses.js";
import type { CheckedHostOptions, ListeningOptions } from "./host-options.js";
import type { HostNetwork } from "./peers/host-network.js";

interface LimitedProcess {
  readonly options: ListeningOptions;
  readonly kind: { readonly listedAddresses: () => readonly string[] };
  readonly logger: Logger;
  readonly certificates: NodeCertificates | undefined;
  readonly access: NodeAccess;
  readonly network: HostNetwork;
  readonly dialer: ConnectDialer;
}

export const EXPOSE_OPTION_NAMES: readonly string[] = [
  "commands",
  "queries",
  "views",
  "leases",
  "changes",
  "authorize",
  "dropsUnknownFields",
];

/** A healthy member responds within this time. */
const QUESTION_TIMEOUT_MS = 2_000;

/** Whether a process has said what its callers may do. One without `listen` shares a server with the program's own services. */
export function statesLimit(options: Pick<CheckedHostOptions, "listen" | "access">): boolean {
  const hasServiceRoles = Object.keys(options.access?.serviceRoles ?? {}).length > 0;
  return hasServiceRoles || options.listen === undefined || listsServices(options);
}

/** Whether the options of a node or group limit its callers. Without a typed machine, `expose` may be a program's own setting. */
export function hasExposure(options: object): boolean {
  const { machine, expose } = Object(options);
  if (typeof expose !== "object" || expose === null || Array.isArray(expose)) return false;
  return machine !== undefined || Object.keys(expose).every((name) => EXPOSE_OPTION_NAMES.includes(name));
}

/** Whether the options of a node or a group have `expose` or `routes`. The store's routes are built in, and say nothing. */
function listsServices(options: object): boolean {
  const { routes, storeRules } = Object(options);
  return (routes !== undefined && storeRules === undefined) || hasExposure(options);
}

/**
 * Call it before anything is served. It has no effect unless a limit is stated, or if the process is limited already.
 * @param stated the options of the process, or of one of its groups
 * @throws TlsConfigInvalid if the certificates of clients would let them act as nodes
 */
export function limitToExposed(
  { options, kind, logger, certificates, access, network, dialer }: LimitedProcess,
  stated: object,
): void {
  if (!statesLimit(options) && !listsServices(stated)) return;
  if (options.access?.anonymous === true) {
    if (hasExposure(stated)) access.openAccess.check("expose");
    return;
  }
  if (access.limitsCallers) return;
  certificates?.requirePeerNames();
  const { token, file } = openLocalToken(options.dataDir, (skipped, reason) =>
    logger.warn(
      { needsAction: true },
      `the local token ${skipped} is not used: ${reason}. Replace it with a copy of a member's local token, or delete it, and restart`,
    ),
  );
  if (file === undefined) {
    logger.warn(
      { needsAction: true },
      "the local token could not be saved in the home folder or the data folder, so operators cannot use this node: make one of " +
        "them writable, and restart",
    );
  } else
    logger.info({ file }, "callers get only what is exposed: operators and the console need the local token");
  const own = advertisedAddress(options);
  const question = { timeoutMs: QUESTION_TIMEOUT_MS, headers: { authorization: bearer(NO_LOCAL_TOKEN) } };
  access.limitGuests({
    localToken: token,
    addresses: () =>
      [...network.transport.members.values(), ...kind.listedAddresses()].filter(
        (address) => address !== "" && !isSameAddress(address, own),
      ),
    // A member that has just restarted must not wait for the backoff.
    ask: (address) => callUnary(dialer.dialAnew(address), AccessService.method.whoAmI, {}, question),
  });
}
