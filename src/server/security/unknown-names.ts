// Finds names in the security options that a node would ignore.

import type { DescService } from "@bufbuild/protobuf";
import { CallService } from "../../gen/raftnode/calls_pb.js";
import type { Logger } from "../../util/logger.js";
import { closestWord } from "../../util/suggestion.js";
import {
  BUILT_IN_SERVICES,
  excludesGuests,
  isUnrestrictedOwnMethod,
  type ServiceRoles,
} from "../services/access/access-policy.js";
import { AccessConfigInvalid } from "../services/access/access-tokens.js";
import type { AccessOptions } from "./access-options.js";
import { TLS_OPTION_NAMES, type TlsOptions } from "./tls.js";

const PEER_OPTION_NAMES: readonly string[] = ["certFile", "keyFile", "caFile"] satisfies (keyof NonNullable<
  TlsOptions["peer"]
>)[];

/** Without one of these, a node admits more callers. */
const LIMITING_NAMES: readonly unknown[] = ["caFile", "peerNames"] satisfies (keyof TlsOptions)[];
/** CallService has no roles. Its name is no typo, and advice to list a similar service could open that one. */
const OUR_SERVICES = [...BUILT_IN_SERVICES, CallService.typeName];

/**
 * Other unknown names cause only a warning, because a program may pass an object that also has settings of its own.
 * @throws AccessConfigInvalid if a limiting option is missing because it is misspelt or misplaced
 */
export function checkTlsOptionNames(tls: TlsOptions | undefined, logger: Logger): void {
  if (tls?.peerNames === undefined && Reflect.get(Object(tls?.peer), "peerNames") !== undefined)
    throw new AccessConfigInvalid("tls.peer.peerNames is not an option: move it to tls.peerNames");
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

/** It only warns, because the name may be that of one of the application's services, which are not known yet. */
export function warnOfMisspeltServices(serviceRoles: ServiceRoles | undefined, logger: Logger): void {
  for (const name of Object.keys(serviceRoles ?? {})) {
    const meant = closestWord(name, OUR_SERVICES) ?? OUR_SERVICES.find((full) => full.endsWith(`.${name}`));
    if (meant === undefined || BUILT_IN_SERVICES.includes(name)) continue;
    const problem =
      meant === CallService.typeName
        ? "which only carries the calls of other services: remove it, because their own roles apply"
        : `which is no built-in service: did you mean ${meant}?`;
    logger.warn({ needsAction: true }, `access.serviceRoles has ${name}, ${problem}`);
  }
}

/**
 * A misnamed service would keep its default roles. Other unknown names are accepted, because a program may share its settings with
 * nodes or groups that serve other services.
 * @throws AccessConfigInvalid if a name in `serviceRoles` evidently means one of the served services, or one of their methods
 */
export function requireFullServiceNames(
  served: readonly DescService[],
  serviceRoles: ServiceRoles = {},
): void {
  const known = [...OUR_SERVICES, ...served.map(({ typeName }) => typeName)];
  const unlisted = served.filter(({ typeName }) => serviceRoles[typeName] === undefined);
  for (const name of Object.keys(serviceRoles)) {
    if (known.includes(name)) continue;
    const meant =
      served.find((service) => namesMethodOf(service, name)) ??
      unlisted.find((service) => misnames(service, name));
    if (meant === undefined) continue;
    throw new AccessConfigInvalid(
      `access.serviceRoles has ${name}, which restricts nothing: list ${meant.typeName} instead, for all of its methods`,
    );
  }
}

/** The own services that a node without tokens closes to its guests. A typo in such a name would leave the service open. */
export function reservedOwnServices({ tokensFile, serviceRoles = {} }: AccessOptions = {}): string[] {
  if (tokensFile !== undefined) return [];
  return Object.entries(serviceRoles)
    .filter(([name, roles]) => excludesGuests(roles) && !OUR_SERVICES.includes(name))
    .map(([name]) => name);
}

/** @throws AccessConfigInvalid if a reserved name is not served, and could therefore mean a service that is open to guests */
export function requireReservedServices(served: readonly DescService[], access: AccessOptions = {}): void {
  const unknown = reservedOwnServices(access).find((name) =>
    served.every(({ typeName }) => typeName !== name),
  );
  const open = served.find(({ methods }) =>
    methods.some((method) => isUnrestrictedOwnMethod(method, access.serviceRoles)),
  );
  if (unknown === undefined || open === undefined) return;
  throw new AccessConfigInvalid(
    `access.serviceRoles has ${unknown}, which is not served here, and leaves ${open.typeName} open to every caller: ` +
      `correct the name, or list ${open.typeName} with ["client", "admin"]`,
  );
}

function namesMethodOf({ typeName, methods }: DescService, given: string): boolean {
  return given.startsWith(`${typeName}/`) || methods.some(({ name }) => given === `${typeName}.${name}`);
}

/** A similar name counts only for a built-in service, because an application may have both `shop.v1.Carts` and `shop.v2.Carts`. */
function misnames({ typeName, name }: DescService, given: string): boolean {
  if ([typeName, name].some((each) => each.toLowerCase() === given.toLowerCase())) return true;
  return closestWord(given, OUR_SERVICES) === typeName;
}
