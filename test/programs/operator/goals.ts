// What must hold after a `member` command has ended with status 0.

import type { GroupId } from "../../../src/raft/core/types.js";
import { isMember, type Membership, memberIds } from "../../../src/raft/runtime/membership/membership.js";

export interface Outcome {
  readonly args: readonly string[];
  readonly group: GroupId;
  readonly before: Membership | undefined;
  readonly after: Membership;
  /** The number of voters that the group is meant to have. An interrupted move may have added one. */
  readonly replicas: number;
}

/** Returns the value of a flag. */
export function flagOf(args: readonly string[], flag: string): string | undefined {
  return args.includes(flag) ? args[args.indexOf(flag) + 1] : undefined;
}

/** Returns what is wrong with one group, or undefined if the command's goal holds for it. */
export function missedGoal({ args, group, before, after, replicas }: Outcome): string | undefined {
  const [, command = "", subject = "", address] = args;
  const only = flagOf(args, "--group");
  if (only !== undefined && BigInt(only) !== group) return undefined;
  const mayShrink = args.includes("--shrink") || (only !== undefined && command === "remove");
  if (command === "set") {
    const listed = args.map((arg) => arg.split("=")[0]);
    const other = memberIds(after).find((id) => !listed.includes(`${id}`));
    return other === undefined ? undefined : `node ${other} is still a member`;
  }
  if (!mayShrink && after.voters.length < Math.min(before?.voters.length ?? 0, replicas))
    return `it has only ${after.voters.length} voters left`;
  if (!/^\d+$/.test(subject)) return undefined;
  const id = BigInt(subject);
  // Without a flag, `add` and `promote` apply to group 0 alone if there is one.
  const isNamed = only !== undefined || group === 0n;
  switch (command) {
    case "drain":
    case "remove":
    case "replace":
      return isMember(after, id) ? `node ${id} is still a member` : undefined;
    case "update":
      return isMember(after, id) && after.addresses.get(id) !== address
        ? `it names ${after.addresses.get(id)}`
        : undefined;
    case "add":
      return only !== undefined && !isMember(after, id) ? `node ${id} is not a member` : undefined;
    case "promote":
      return isNamed && after.learners.includes(id) ? `node ${id} is still a learner` : undefined;
    default:
      return undefined;
  }
}
