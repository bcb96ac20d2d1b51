// Parses command-line arguments. Each error message says what is expected. Commander prints it and exits with status 2.

import { type Command, InvalidArgumentError, Option } from "commander";
import { WITHOUT_RESTORED_BEFORE } from "../admin/restore-options.js";
import { parseAddress } from "../client/endpoints.js";
import { formatAddress, trimAddresses } from "../rpc/dialing/address.js";
import { parseEtcdAddress, parsePeers } from "../store/config.js";
import { messageOf } from "../util/thrown.js";

export const DEFAULT_ENDPOINTS = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"];
/** Holds the client's token. There is no flag for it, because every user of the machine can read a command line. */
export const TOKEN_VARIABLE = "PLACEMENT_CENTER_TOKEN";
export const TOKEN_FILE_VARIABLE = "PLACEMENT_TOKEN_FILE";
export const DEADLINE_VARIABLE = "PLACEMENT_DEADLINE_MS";
/** Environment variables that `lock` sets for the command that it runs. */
export const LOCK_KEY_VARIABLE = "PLACEMENT_LOCK_KEY";
export const LOCK_REVISION_VARIABLE = "PLACEMENT_LOCK_REVISION";
const DEFAULT_DEADLINE_MS = 5_000;
/** The default deadline for commands that read or write a whole store. */
export const LONG_DEADLINE_MS = 600_000;
const MAX_UINT64 = (1n << 64n) - 1n;

/** Options shared by all commands that call a cluster. */
export interface ClientOptions {
  readonly endpoints: readonly string[];
  readonly deadlineMs: number;
  readonly json?: boolean;
  /** The group to call, if nodes host several. */
  readonly group?: bigint;
  readonly tokenFile?: string;
  /** Sends no token, even if one is configured. */
  readonly withoutToken?: boolean;
  /** Uses TLS even if no TLS file is given. */
  readonly tls?: boolean;
  /** Paths of PEM files. */
  readonly tlsCa?: string;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
}

/** Adds the options for endpoints, deadline, authentication and output format. */
export function addClientOptions(command: Command, deadlineMs = DEFAULT_DEADLINE_MS): Command {
  return command
    .addOption(endpointsOption())
    .addOption(deadlineOption(deadlineMs))
    .addOption(
      new Option(
        "--token-file <file>",
        `file with the access token of this client (or ${TOKEN_VARIABLE}: the token itself)`,
      ).env(TOKEN_FILE_VARIABLE),
    )
    .addOption(new Option("--tls", "use TLS; without --tls-ca, trusts the CAs that Node.js trusts"))
    .addOption(fileOption("tls-ca", "PEM: the CA that signed the nodes' certificates"))
    .addOption(fileOption("tls-cert", "PEM: the certificate of this client, for mutual TLS"))
    .addOption(fileOption("tls-key", "PEM: the key of --tls-cert"))
    .addOption(jsonOption());
}

function fileOption(key: string, describe: string): Option {
  return new Option(`--${key} <file>`, describe).env(`PLACEMENT_${key.replaceAll("-", "_").toUpperCase()}`);
}

function endpointsOption(): Option {
  return new Option(
    "-e, --endpoints <host:port,...>",
    "addresses of cluster nodes; one reachable node is enough",
  )
    .env("PLACEMENT_ENDPOINTS")
    .default(DEFAULT_ENDPOINTS, DEFAULT_ENDPOINTS.join(","))
    .argParser(parseEndpoints);
}

function deadlineOption(usualMs: number): Option {
  const option = new Option("--deadline-ms <milliseconds>", "time out after this long")
    .default(usualMs)
    .argParser((text: string) => parseCount(text, 1, 3_600_000));
  // A deadline that suits most commands would cut a backup short, so long commands ignore the variable.
  return usualMs === DEFAULT_DEADLINE_MS ? option.env(DEADLINE_VARIABLE) : option;
}

/** Returns the `--group` option, for nodes that host several groups. */
export function groupOption(describe: string): Option {
  return new Option("--group <id>", describe).argParser(parseGroupId);
}

export function parseGroupId(text: string): bigint {
  const id = parseUint64(text);
  if (id === undefined) throw new InvalidArgumentError("A group id is a non-negative integer.");
  return id;
}

export function keepIndexOption(): Option {
  return new Option(
    "--keep-index",
    "for a state machine that cannot restore a snapshot under a higher index: do not skip the indexes and terms of lost writes, which are then used again",
  );
}

export function restoredBeforeOption(): Option {
  return new Option("--restored-before [count]")
    .hideHelp()
    .preset("0")
    .argParser(() => {
      throw new InvalidArgumentError(`${WITHOUT_RESTORED_BEFORE}.`);
    });
}

export function jsonOption(): Option {
  return new Option("--json", "print JSON instead of text");
}

/** Parses `host:port,host:port`. */
export function parseEndpoints(text: string): string[] {
  return trimAddresses(text.split(",")).map((part) => parseHostPort(part));
}

/** Parses `host:port` and normalizes it (no leading zeros in the port), so that it can be compared with member addresses. */
export function parseHostPort(text: string): string {
  return formatAddress(rethrowAsUsage(() => parseAddress(text.trim())));
}

/** Validates `host:port` or a bare host, and returns it unchanged. */
export function parseEtcdHostPort(text: string): string {
  rethrowAsUsage(() => parseEtcdAddress(text));
  return text;
}

/** Parses `1=host:port,2=host:port`. */
export function parseMembers(text: string): ReadonlyMap<bigint, string> {
  return rethrowAsUsage(() => parsePeers(text, "members"));
}

/** Parses a single member, such as `4=host:port`. */
export function parseMember(text: string): readonly [bigint, string] {
  const [member, ...more] = parseMembers(text);
  if (member === undefined || more.length > 0) {
    throw new InvalidArgumentError("It must be one id=host:port, as in 4=127.0.0.1:7004.");
  }
  return member;
}

/** The id of an existing node, or its `host:port`. */
export type NodeName = bigint | string;

export function parseNodeName(text: string): NodeName {
  return text.includes(":") ? parseHostPort(text) : parseNodeId(text);
}

/** Like `parseMembers`, but a node may also be named by its former address, as in `old:7001=new:7001`. */
export function parseMovedMembers(text: string): readonly (readonly [NodeName, string])[] {
  if (!/:\d+=/.test(text)) return [...parseMembers(text)];
  return text.split(",").map((pair) => {
    const [name = "", ...address] = pair.trim().split("=");
    return [parseNodeName(name), parseHostPort(address.join("="))];
  });
}

/** Parses `4=host:port`, or just the id or the address of a current member. */
export function parseMemberWord(text: string): readonly [NodeName, string] {
  return text.includes("=") ? parseMember(text) : [parseNodeName(text), ""];
}

export function parseNodeId(text: string): bigint {
  if (!/^(\d{1,20}|0x[\da-f]{1,16})$/i.test(text)) {
    const hint = /^[\da-f]{8,16}$/.test(text) ? ` Write an id that etcdctl has printed as 0x${text}.` : "";
    throw new InvalidArgumentError(`A node id is an integer of at least 1.${hint}`);
  }
  const id = BigInt(text);
  if (id < 1n || id > MAX_UINT64)
    throw new InvalidArgumentError(`A node id must be between 1 and ${MAX_UINT64}.`);
  return id;
}

export function parseClusterId(text: string): string {
  if (/^[A-Za-z0-9._-]{1,64}$/.test(text)) return text;
  throw new InvalidArgumentError('It must be 1 to 64 letters, digits, ".", "_" or "-".');
}

export function parseLeaseId(text: string): bigint {
  const id = /^\d{1,20}$/.test(text) ? BigInt(text) : 0n;
  if (id < 1n || id > MAX_UINT64) {
    throw new InvalidArgumentError("A lease id is a positive integer, as printed by `lease grant`.");
  }
  return id;
}

/** Parses a log index. */
export function parseIndex(text: string): bigint {
  const index = parseUint64(text);
  if (index === undefined) throw new InvalidArgumentError("An index is a non-negative integer.");
  return index;
}

function parseUint64(text: string): bigint | undefined {
  const number = /^\d{1,20}$/.test(text) ? BigInt(text) : undefined;
  return number !== undefined && number <= MAX_UINT64 ? number : undefined;
}

/** Parses an integer from `least` to `most`, inclusive. */
export function parseCount(text: string, least: number, most: number): number {
  const count = /^\d{1,15}$/.test(text) ? Number(text) : Number.NaN;
  if (count >= least && count <= most) return count;
  throw new InvalidArgumentError(`It must be an integer from ${least} to ${most}.`);
}

function rethrowAsUsage<Result>(parse: () => Result): Result {
  try {
    return parse();
  } catch (error) {
    throw new InvalidArgumentError(messageOf(error));
  }
}
