// `placement-center recover`: turns a stopped node into a cluster of its own after the permanent loss of a majority.

import { once } from "node:events";
import { createInterface } from "node:readline/promises";
import { Command, Option } from "commander";
import type { RewriteFacts, Rewritten } from "../../storage/tools/membership-rewrite.js";
import { groupOption, jsonOption, parseClusterId, parseHostPort, parseMembers } from "../arguments.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { membersOf } from "../log/format.js";
import { type Output, toJsonLine } from "../output.js";
import type { Confirmation } from "../recover/audit-file.js";

interface RecoverOptions {
  readonly group?: bigint;
  readonly confirm?: string;
  readonly address?: string;
  readonly members?: ReadonlyMap<bigint, string>;
  readonly newClusterId?: string;
  readonly json?: boolean;
}

export function recoverCommand(output: Output): Command {
  return new Command("recover")
    .summary("after a lost quorum: turn a stopped node into a cluster of its own")
    .description(
      "Rewrite the membership of a stopped node: to itself alone, or to the nodes of --members.\n" +
        "Only for a majority that is lost for good: what only the lost nodes had is lost, and if they come back they must not be started again. Choose the node whose log has the highest last term, then the highest last index (`placement-center log stats`).\n" +
        "Or for nodes that all have new addresses: run it on each, with the same --members; nothing is lost. An audit file stays in the folder.",
    )
    .argument("<folder>", "the data folder of the node")
    .addOption(
      groupOption(
        "the group whose majority is lost, where a process has several: each has its own members (default: 0)",
      ),
    )
    .option("--confirm <cluster-id>", "the id of the cluster, to confirm; without it you are asked")
    .option(
      "--address <host:port>",
      "where the node is reached from now on (default: as before)",
      parseHostPort,
    )
    .addOption(
      new Option(
        "--members <id=host:port,...>",
        "several survivors, or all nodes at new addresses: the same list for each",
      )
        .argParser(parseMembers)
        .conflicts("address"),
    )
    .option(
      "--new-cluster-id <name>",
      "nodes of the old cluster are refused from then on, should they come back; use it with `start` as well",
      parseClusterId,
    )
    .addOption(jsonOption())
    .action(async (folder: string, options: RecoverOptions) => {
      const { recover } = await import("../recover/recover.js");
      const { group, address, members, newClusterId } = options;
      const done = await recover({ folder, group, address, members, newClusterId }, (facts, after) =>
        confirm(facts, after, options, output),
      );
      const { auditFile, facts } = done;
      const { identity, hardState, membership } = done.after;
      if (options.json === true) {
        const { nodeId, clusterId } = identity;
        output.line(
          toJsonLine({ nodeId, clusterId, term: hardState.term, members: membersOf(membership), auditFile }),
        );
        return;
      }
      output.line(`node ${identity.nodeId} is recovered; what was done is in ${auditFile}`);
      output.line(`next: ${nextStep(facts, done.after)}`);
    });
}

async function confirm(
  facts: RewriteFacts,
  after: Rewritten,
  options: RecoverOptions,
  output: Output,
): Promise<Confirmation> {
  const { clusterId } = facts.identity;
  if (options.confirm === clusterId) return "flag";
  if (options.confirm !== undefined) {
    throw new CommandError(
      ExitStatus.usage,
      `--confirm ${options.confirm} is not the id of this cluster, which is ${clusterId}: nothing was changed`,
    );
  }
  if (!process.stdin.isTTY || options.json === true) {
    throw new CommandError(
      ExitStatus.usage,
      `give --confirm ${clusterId} to say that this is meant: nothing was changed`,
    );
  }
  for (const line of describe(facts, after)) output.note(line);
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  // Ctrl-C, Ctrl-D and end of input count as "no".
  const closed = once(terminal, "close").then(() => "");
  const question = terminal.question("Type yes to go on: ").catch(() => "");
  const answer = await Promise.race([question, closed]).finally(() => terminal.close());
  if (answer.trim().toLowerCase() === "yes") return "typed";
  throw new CommandError(ExitStatus.failed, "nothing was changed", "notConfirmed");
}

/** Returns true if all members are kept, so that only their addresses change. */
function isMove({ membership }: RewriteFacts, after: Rewritten): boolean {
  const kept = new Set(membersOf(after.membership).map(({ id }) => id));
  return membersOf(membership).every(({ id }) => kept.has(id));
}

function nextStep(facts: RewriteFacts, after: Rewritten): string {
  const others = membersOf(after.membership).filter(({ id }) => id !== facts.identity.nodeId);
  const { clusterId } = after.identity;
  const isRenamed = clusterId !== facts.identity.clusterId;
  const options = isRenamed ? "--members and --new-cluster-id" : "--members";
  const rename = isRenamed ? [`set cluster-id to ${clusterId}`] : [];
  const steps = [
    ...(others.length === 0
      ? [...rename, isRenamed ? "start it" : "start it as before"]
      : [
          `run this with the same ${options} on ${others.map(({ id }) => `node ${id}`).join(" and ")}`,
          ...rename,
          "start all of them",
        ]),
    ...(isMove(facts, after) ? [] : ["add new nodes with new ids and empty folders (docs/operations.md)"]),
  ];
  return steps.join(", then ");
}

function describe(facts: RewriteFacts, after: Rewritten): string[] {
  const { groupId, identity, hardState, membership, lastIndex } = facts;
  const list = (record: RewriteFacts["membership"]): string =>
    membersOf(record)
      .map(({ id, address, role }) => `${id} at ${address ?? "an unknown address"} (${role})`)
      .join(", ");
  return [
    `${groupId === 0n ? "" : `group ${groupId} of `}node ${identity.nodeId} of cluster ${identity.clusterId}, log up to ${lastIndex}, commit ${hardState.commit}, term ${hardState.term}`,
    `members now:  ${list(membership)}`,
    `members then: ${list(after.membership)}${after.identity.clusterId === identity.clusterId ? "" : `, as cluster ${after.identity.clusterId}`}`,
    isMove(facts, after)
      ? "Nothing is lost: all members stay. Do the same to each of them."
      : "What only the members had that are left out is lost, and they must never be started again.",
  ];
}
