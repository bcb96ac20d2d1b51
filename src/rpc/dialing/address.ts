// Parses and formats `host:port`, the form of addresses in the membership and on the command line.

import { shown } from "../../util/shown.js";

/** A network address. An IPv6 host has no brackets. */
export interface HostAndPort {
  readonly host: string;
  readonly port: number;
}

const EXAMPLE = "127.0.0.1:7001";
const HOST = /^[A-Za-z0-9]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?\.?$/;
/** A trailing dot makes a name absolute. It is dropped from these hosts, because it would send them to DNS. */
const NEEDLESS_DOT = /^(localhost|[0-9.]+)\.$/i;
const IPV6_HOST = /^\[([0-9A-Fa-f:.%]{2,64})\]$/;

/**
 * Splits `host:port`, and removes the brackets of an IPv6 host. Port 0 is allowed, and means any free port.
 * @returns the parts, or a problem that is worded to follow the name of the value
 */
export function splitAddress(text: string): HostAndPort | { readonly problem: string } {
  const colon = text.lastIndexOf(":");
  if (colon < 0) return { problem: `${shown(text)} has no port: write host:port, as in ${EXAMPLE}` };
  const hostText = text.slice(0, colon);
  const portText = text.slice(colon + 1);
  const host =
    IPV6_HOST.exec(hostText)?.[1] ?? (HOST.test(hostText) ? hostText.replace(NEEDLESS_DOT, "$1") : undefined);
  if (host === undefined) {
    return { problem: `${shown(text)} has no valid host: write host:port, as in ${EXAMPLE} or [::1]:7001` };
  }
  const port = /^[0-9]{1,5}$/.test(portText) ? Number(portText) : Number.NaN;
  if (!(port <= 65_535)) {
    return { problem: `${shown(text)} has no port between 0 and 65535: write host:port, as in ${EXAMPLE}` };
  }
  return { host, port };
}

/** Returns why other nodes cannot dial this address, or undefined if they can. */
export function addressProblem(text: string): string | undefined {
  const parts = splitAddress(text);
  if ("problem" in parts) return parts.problem;
  return parts.port === 0 ? `${JSON.stringify(text)} has port 0, which cannot be dialled` : undefined;
}

/** Also refuses an IPv6 zone, which no URL can have. A list of addresses may include one, because its other entries still work. */
export function peerAddressProblem(text: string): string | undefined {
  const problem = addressProblem(text);
  if (problem !== undefined || !text.includes("%")) return problem;
  return `${shown(text)} has an IPv6 zone, which cannot be dialled`;
}

/** Whether other nodes can dial this address. It is then safe to put into a URL. */
export function isAddress(text: string): boolean {
  return peerAddressProblem(text) === undefined;
}

/** The opposite of `splitAddress`. */
export function formatAddress({ host, port }: HostAndPort): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Removes the spaces around the items of a list that was split at commas, and the empty item after a trailing comma. */
export function trimAddresses(items: readonly string[]): string[] {
  const trimmed = items.map((item) => item.trim());
  return trimmed.length > 1 && trimmed.at(-1) === "" ? trimmed.slice(0, -1) : trimmed;
}

/** Creates the error that is thrown for an invalid value. */
export type CreateError = (message: string) => Error;

export function readAddress(value: unknown, name: string, createError: CreateError): HostAndPort {
  const text = isHostAndPort(value) ? formatAddress(value) : value;
  if (typeof text !== "string") {
    throw createError(`${name} must be host:port, as in 127.0.0.1:7001, got ${shown(value)}`);
  }
  const parts = splitAddress(text);
  if ("problem" in parts) throw createError(`${name} ${parts.problem}`);
  return parts;
}

/** Throws unless the value is an address that other nodes can dial. */
export function requireDialable(value: unknown, name: string, createError: CreateError): void {
  const address = readAddress(value, name, createError);
  const problem = addressProblem(formatAddress(address));
  if (problem !== undefined) throw createError(`${name} ${problem}`);
}

function isHostAndPort(value: unknown): value is HostAndPort {
  if (typeof value !== "object" || value === null || !("host" in value && "port" in value)) return false;
  return typeof value.host === "string" && typeof value.port === "number";
}
