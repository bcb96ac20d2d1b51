// The configuration of one node: raft-rs's Config, plus etcd/raft's in-flight byte limit, with safe defaults.

import { defined } from "./defined.js";
import { ConfigInvalid } from "./errors.js";
import {
  isValueError,
  requireObject,
  shownNumber,
  toBigInt,
  toInt64,
  toUint64,
  wrongType,
} from "./input/values.js";
import type { Trace } from "./trace.js";
import { type LogIndex, NO_LIMIT, NO_NODE, type NodeId } from "./types.js";

/** How a linearizable read is confirmed. `leaseBased` relies on clocks: see `Config.readOnlyOption`. */
export type ReadOnlyOption = "safe" | "leaseBased";

/**
 * The configuration of a `RawNode`. Times are in ticks and sizes are in payload bytes, unless a field says otherwise. {@link
 * validateConfig} checks it; the `RawNode` constructor calls that for you.
 */
export interface Config {
  /** This node's id within the group. Must not be 0. */
  readonly id: NodeId;
  /**
   * Ticks without a leader before an election may start. Also the length of the lease, the check-quorum period and the leadership
   * transfer timeout. Must be greater than `heartbeatTick`. Default 10.
   */
  readonly electionTick: number;
  /** Ticks between a leader's heartbeats. Must be greater than 0. Default 1. */
  readonly heartbeatTick: number;
  /** The last index that the state machine has applied. Later entries are handed out again. Default 0, which a compacted log refuses. */
  readonly applied: LogIndex;
  /**
   * Maximum encoded size of the entries in one MsgAppend. At least one entry is always sent, so 0 means exactly one. Default 256
   * KiB.
   */
  readonly maxSizePerMsg: number;
  /** Maximum number of non-empty MsgAppends in flight to a replicating follower. Must be greater than 0. Default 256. */
  readonly maxInflightMsgs: number;
  /** Maximum entry bytes in flight to a replicating follower. Must be at least `maxSizePerMsg`. From etcd/raft. Default 2 MiB. */
  readonly maxInflightBytes: number;
  /**
   * Makes the leader step down if it does not hear from a quorum for one election timeout, and makes followers honour its lease.
   * Default true.
   */
  readonly checkQuorum: boolean;
  /** Makes a node check that it could win an election before it increments its term (thesis §9.6). Default true. */
  readonly preVote: boolean;
  /** Lower bound of the random election timeout, inclusive; 0 means `electionTick`. Default 0. */
  readonly minElectionTick: number;
  /** Upper bound of the random election timeout, exclusive; 0 means 2 × `electionTick`. Default 0. */
  readonly maxElectionTick: number;
  /**
   * How linearizable reads are confirmed. `leaseBased` relies on the leader's lease and needs no round trip. It requires
   * `checkQuorum`, and a clock that does not jump or stall by more than the lease allows for. The group's log must begin with a
   * snapshot of term 1, as `MemoryStorage.withConfState` creates it. Default `safe`.
   */
  readonly readOnlyOption: ReadOnlyOption;
  /**
   * Lets the leader respond to a follower's read at once if the two are a majority, as with three voters. That saves a round trip,
   * and relies on no clock. It takes effect between nodes that both set it. Default false.
   */
  readonly fastFollowerReads?: boolean;
  /**
   * Repeats a probe without its entries while it is in flight. Otherwise every heartbeat response, also that of a read, sends them
   * again, which can fill a thin link. A lost probe then costs one more round trip. Default false.
   */
  readonly emptyProbeRetries?: boolean;
  /** Skips the empty MsgAppend that would only notify followers of a new commit index. Default false. */
  readonly skipBcastCommit: boolean;
  /** Adds new entries to a MsgAppend that `ready()` has not yet returned. Default false. */
  readonly batchAppend: boolean;
  /** Election priority. A voter rejects a candidate of lower priority unless the candidate's log is longer. Default 0. */
  readonly priority: bigint;
  /**
   * Maximum bytes of uncommitted entry data. Further proposals are rejected, but an idle leader accepts one of any size. Default 64
   * MiB.
   */
  readonly maxUncommittedSize: number;
  /** Maximum bytes of committed entries that are handed out but not yet applied. The rest follow in later batches. Default 256 KiB. */
  readonly maxCommittedSizePerReady: number;
  /** How many entries a leader may apply before it has persisted them. With 0, only persisted entries are applied. Default 0. */
  readonly maxApplyUnpersistedLogLimit: number;
  /** Makes a follower reject proposals instead of forwarding them to its leader. Default false. */
  readonly disableProposalForwarding: boolean;
  /** Makes a leader step down as soon as it is removed or demoted. From etcd/raft. Default true. */
  readonly stepDownOnRemoval: boolean;
  /** Maximum number of pending ReadIndex requests. Further requests are rejected. Default 65,536. */
  readonly maxPendingReads: number;
  /**
   * Returns a uniform random integer in `[min, max)`. This is the core's only source of randomness: the same inputs and random
   * numbers give the same behaviour, byte for byte.
   */
  readonly randomInt: (min: number, max: number) => number;
  /** Called with each decision that the node makes. It must not call back into the node. Default: none. */
  readonly trace: Trace | undefined;
}

const KIB = 1024;
const MIB = 1024 * KIB;

/** The default value of every `Config` field except `id` and `randomInt`, which have no sensible default. */
export const DEFAULT_CONFIG: Omit<Config, "id" | "randomInt"> = Object.freeze({
  electionTick: 10,
  heartbeatTick: 1,
  applied: 0n,
  maxSizePerMsg: 256 * KIB,
  maxInflightMsgs: 256,
  maxInflightBytes: 2 * MIB,
  checkQuorum: true,
  preVote: true,
  minElectionTick: 0,
  maxElectionTick: 0,
  readOnlyOption: "safe",
  fastFollowerReads: false,
  emptyProbeRetries: false,
  skipBcastCommit: false,
  batchAppend: false,
  priority: 0n,
  maxUncommittedSize: 64 * MIB,
  maxCommittedSizePerReady: 256 * KIB,
  maxApplyUnpersistedLogLimit: 0,
  disableProposalForwarding: false,
  stepDownOnRemoval: true,
  maxPendingReads: 65_536,
  trace: undefined,
});

export const CONFIG_NAMES: readonly string[] = ["id", "randomInt", ...Object.keys(DEFAULT_CONFIG)];

/**
 * A `Config` in which only `id` and `randomInt` are required. Every other field has a default.
 * @interface
 */
export type ConfigInput = Pick<Config, "id" | "randomInt"> & Partial<Config>;

/**
 * Fills in the defaults of a configuration and validates it.
 * @throws ConfigInvalid naming the field, its value, and the allowed values.
 */
export function validateConfig(input: ConfigInput): Config {
  const config = withDefaults(input);
  requireTicks("heartbeatTick", config.heartbeatTick, 1);
  requireTicks("electionTick", config.electionTick, config.heartbeatTick + 1);
  const minTick = minElectionTick(config);
  const maxTick = maxElectionTick(config);
  requireTicks("minElectionTick", minTick, config.electionTick);
  requireTicks("maxElectionTick", maxTick, minTick + 1);
  requireTicks("maxInflightMsgs", config.maxInflightMsgs, 1);
  requireTicks("maxPendingReads", config.maxPendingReads, 1);
  requireLimit("maxSizePerMsg", config.maxSizePerMsg, 0);
  requireLimit("maxInflightBytes", config.maxInflightBytes, config.maxSizePerMsg);
  requireLimit("maxUncommittedSize", config.maxUncommittedSize, config.maxSizePerMsg);
  requireLimit("maxCommittedSizePerReady", config.maxCommittedSizePerReady, 0);
  requireLimit("maxApplyUnpersistedLogLimit", config.maxApplyUnpersistedLogLimit, 0);
  refuse(
    config.readOnlyOption === "leaseBased" && !config.checkQuorum,
    "readOnlyOption leaseBased requires checkQuorum: without it followers do not honour the lease",
  );
  return config;
}

function withDefaults(input: ConfigInput): Config {
  try {
    requireObject("the configuration", input);
    const config = { ...DEFAULT_CONFIG, ...defined(input, CONFIG_NAMES) };
    const { id, randomInt, trace, readOnlyOption } = config;
    if (toBigInt("id", id) <= NO_NODE) throw new ConfigInvalid(`id must be greater than 0, got ${id}`);
    config.id = toUint64("id", id);
    config.applied = toUint64("applied", config.applied ?? 0n);
    config.priority = toInt64("priority", config.priority ?? 0n);
    if (typeof randomInt !== "function") throw wrongType("randomInt", "a function", randomInt);
    if (trace && typeof trace !== "function") throw wrongType("trace", "a function", trace);
    refuse(
      !["safe", "Safe", "leaseBased"].includes(readOnlyOption || "safe"),
      `readOnlyOption must be "safe" or "leaseBased", got ${readOnlyOption}`,
    );
    for (const name of Object.keys(input)) if (name.includes("_")) requireCamelCase(name, input, config);
    return config;
  } catch (cause) {
    throw isValueError(cause) ? new ConfigInvalid(cause.message, { cause }) : cause;
  }
}

/** Refuses an option in raft-rs's spelling, unless ignoring it makes no difference. */
function requireCamelCase(name: string, input: ConfigInput, config: Config): void {
  const meant = name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());
  const isLost =
    meant in config && !(meant in input) && Reflect.get(config, meant) !== Reflect.get(input, name);
  refuse(isLost, `${name} would have no effect: call it ${meant}`);
}

/** Returns the effective lower bound of the election timeout. raft-rs: `Config::min_election_tick`. */
export function minElectionTick(config: Config): number {
  return config.minElectionTick === 0 ? config.electionTick : config.minElectionTick;
}

/** Returns the effective upper bound of the election timeout, exclusive. raft-rs: `Config::max_election_tick`. */
export function maxElectionTick(config: Config): number {
  return config.maxElectionTick === 0 ? 2 * config.electionTick : config.maxElectionTick;
}

function requireTicks(field: string, value: number, least: number): void {
  if (Number.isSafeInteger(value) && value >= least) return;
  throw new ConfigInvalid(`${field} must be an integer of at least ${least}, got ${shownNumber(value)}`);
}

/** Reads a limit that is set at run time, where it may be the result of a division. @throws ConfigInvalid */
export function toLimit(field: string, value: number): number {
  refuse(!(value >= 0), `${field} must be at least 0, or NO_LIMIT; got ${shownNumber(value)}`);
  return Math.floor(Number(value));
}

function requireLimit(field: string, value: number, least: number): void {
  const isCount = Number.isSafeInteger(value) || value === NO_LIMIT;
  if (isCount && value >= least) return;
  refuse(least === NO_LIMIT, `${field} must be NO_LIMIT if maxSizePerMsg is; got ${shownNumber(value)}`);
  throw new ConfigInvalid(
    `${field} must be an integer of at least ${least}, or NO_LIMIT; got ${shownNumber(value)}`,
  );
}

function refuse(condition: boolean, message: string): void {
  if (condition) throw new ConfigInvalid(message);
}
