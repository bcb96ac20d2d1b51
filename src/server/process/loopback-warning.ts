// Warns of a name that was bound to the loopback, as Debian resolves a machine's own name. It is not refused, because clusters for
// development use such aliases.

import { isIP } from "node:net";
import type { HostAndPort } from "../../rpc/dialing/address.js";
import type { Logger } from "../../util/logger.js";
import { isLoopbackHost } from "../security/tls.js";

const LOCALHOST = /(^|\.)localhost(\.localdomain)?\.?$/i;

/** @param option the name of the option that sets this listener's address */
export function warnOfLoopback(
  logger: Logger,
  option: string,
  { host }: HostAndPort,
  bound: HostAndPort,
): void {
  if (isIP(host) !== 0 || LOCALHOST.test(host) || !isLoopbackHost(bound.host)) return;
  logger.warn(
    { host, address: bound.host, needsAction: true },
    `${host} resolves to the loopback address ${bound.host} here, so other machines cannot reach this node. If they must, set ${option} to ` +
      `an address of this machine's network, or to 0.0.0.0:${bound.port}, or correct /etc/hosts`,
  );
}
