// Finds names in the security options that a node would ignore.

import type { Logger } from "../../util/logger.js";
import { closestWord } from "../../util/suggestion.js";
import { BUILT_IN_SERVICES, type ServiceRoles } from "../services/access/access-policy.js";
import { AccessConfigInvalid } from "../services/access/access-tokens.js";
import { TLS_OPTION_NAMES, type TlsOptions } from "./tls.js";

const PEER_OPTION_NAMES: readonly string[] = ["certFile", "keyFile", "caFile"] satisfies (keyof NonNullable<
  TlsOptions["peer"]
>)[];

/** Without one of these, a node admits more callers. */
const LIMITING_NAMES: readonly unknown[] = ["caFile", "peerNames"] satisfies (keyof TlsOptions)[];

/**
 * Other unknown names cause only a warning, because a program may pass an object that also has settings of its own.
 * @throws AccessConfigInvalid if a limiting option is missing because it is misspelt
 */
export function checkTlsOptionNames(tls: TlsOptions | undefined, logger: Logger): void {
  const problems = [
    ...unknownIn("tls", tls, TLS_OPTION_NAMES),
    ...unknownIn("tls.peer", tls?.peer, PEER_OPTION_NAMES),
  ];
  for (const problem of problems) logger.warn({ needsAction: true }, problem);
}

function unknownIn(path: string, options: object | undefined, names: readonly string[]): string[] {
  return Object.entries(options ?? {})
    .filter(([name, value]) => value !== undefined && !names.includes(name))
    .map(([name]) => {
      const meant = closestWord(name, names);
      if (LIMITING_NAMES.includes(meant) && Reflect.get(Object(options), String(meant)) === undefined)
        throw new AccessConfigInvalid(`${path}.${name} is not an option: did you mean ${meant}?`);
      const advice = meant === undefined ? `use ${names.join(", ")}` : `did you mean ${meant}?`;
      return `${path}.${name} is not an option, and is ignored: ${advice}`;
    });
}

/** Any other name may be one of the application's services, which require `admin` if their name is misspelt. */
export function warnOfMisspeltServices(serviceRoles: ServiceRoles | undefined, logger: Logger): void {
  for (const name of Object.keys(serviceRoles ?? {})) {
    const meant =
      closestWord(name, BUILT_IN_SERVICES) ?? BUILT_IN_SERVICES.find((full) => full.endsWith(`.${name}`));
    if (meant === undefined || meant === name) continue;
    logger.warn(
      { needsAction: true },
      `access.serviceRoles has ${name}, which is no built-in service: did you mean ${meant}?`,
    );
  }
}
