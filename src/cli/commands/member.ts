// `placement-center member`: lists and changes the members of the cluster.

import { Command, Option } from "commander";
import type { HostFacts } from "../../diagnosis/check-groups.js";
import type { ClusterMember, ClusterMembers, PlacementClient } from "../../placement/client/client.js";
import {
  addClientOptions,
  type ClientOptions,
  groupOption,
  parseCount,
  parseHostPort,
  parseMember,
  parseMemberWord,
  parseNodeId,
} from "../arguments.js";
import { withClient } from "../client-session.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { changeEachGroup, type EachGroupOptions, type GroupPlan } from "../groups/each-group.js";
import { planMove, planRebuild, planReplacement } from "../groups/process-plans.js";
import { queryHost, queryOneGroup } from "../groups/query-host.js";
import { replaceMember } from "../member-replace.js";
import { formatTable, type Output, toJsonLine } from "../output.js";
import { progressOn } from "../progress.js";

interface ForceOptions extends ClientOptions {
  readonly force?: boolean;
}

interface ReplaceOptions extends EachGroupOptions {
  readonly with: readonly [bigint, string];
  readonly waitMs: number;
}

interface SetOptions extends ForceOptions {
  readonly learners?: readonly (readonly [bigint, string])[];
}

const DEFAULT_WAIT_MS = 600_000;
const MAX_WAIT_MS = 86_400_000;
const DEFAULT_PARALLEL = 8;
const MAX_PARALLEL = 64;

/** Runs a call that reads or changes the membership, and prints the result. */
type Show = (
  options: ClientOptions,
  ask: (client: PlacementClient) => Promise<ClusterMembers>,
) => Promise<void>;

export function memberCommand(output: Output): Command {
  const show: Show = async (options, ask) => {
    const membership = await withClient(options, ask);
    for (const line of options.json ? [toJson(membership)] : toTable(membership)) output.line(line);
  };
  const command = new Command("member").summary("list, add, promote, remove, replace and set members");
  addCommandsForOne(command, show);
  addUpdate(command, show, output);
  addCommandsForAll(command, show);
  addReplace(command, show, output);
  addRebuild(command, output);
  for (const child of command.commands) {
    addClientOptions(
      child.addOption(groupOption("the group whose members to use, on nodes with several groups")),
    );
  }
  return command;
}

function addCommandsForOne(command: Command, show: Show): void {
  command
    .command("list")
    .description("Show the members known to the first node that responds.")
    .action((options: ClientOptions) => show(options, (client) => client.members()));
  command
    .command("add")
    .description("Add a node that receives the log but does not vote yet. Start it with --join first.")
    .argument("<id>", "an id that was never used in this cluster", parseNodeId)
    .argument("<host:port>", "the address at which other nodes reach it (its --advertise)", parseHostPort)
    .option("--force", "add it even if no node responds at that address")
    .action(async (id: bigint, address: string, options: ForceOptions) => {
      const { force = false } = options;
      await show(options, (client) => client.addLearner(id, address, { force }));
    });
  command
    .command("promote")
    .description("Promote a learner that has caught up to voter.")
    .argument("<id>", "the id of the learner", parseNodeId)
    .option("--force", "promote it even if it lags")
    .action(async (id: bigint, options: ForceOptions) => {
      const { force = false } = options;
      await show(options, (client) => client.promote(id, { force }));
    });
  command
    .command("remove")
    .description("Remove a node. It can never rejoin with the same id, except in one of many groups.")
    .argument("<id>", "the id of the node", parseNodeId)
    .option("--force", "remove it even if the remaining reachable voters are not a majority")
    .action(async (id: bigint, options: ForceOptions) => {
      const { force = false } = options;
      await show(options, (client) => client.remove(id, { force }));
    });
}

function addUpdate(command: Command, show: Show, output: Output): void {
  addEachGroupOptions(command.command("update"))
    .description(
      "Change the address of a member, in all its groups unless --group names one. Move the node first with its data, and start it there.",
    )
    .argument("<id>", "the id of the node", parseNodeId)
    .argument("<host:port>", "the address at which other nodes reach it (its --advertise)", parseHostPort)
    .option("--force", "change it even if no node responds at that address")
    .action(async (id: bigint, address: string, options: ForceOptions & EachGroupOptions) => {
      const { force = false } = options;
      if (await changeAllGroups(options, (host) => planMove(host, id, address, force), output)) return;
      await show(options, (client) => client.updateAddress(id, address, { force }));
    });
}

function addCommandsForAll(command: Command, show: Show): void {
  command
    .command("set")
    .description(
      "Set the membership to exactly these members in one step, by joint consensus if more than one voter changes. " +
        "Start new nodes with --join first. Members that are not listed are removed permanently.",
    )
    .argument("<id=host:port...>", "the voters; an id without an address keeps the current one")
    .option(
      "--learners <id=host:port,...>",
      "the learners; an id without an address keeps the current one",
      // Accumulate repeated flags. Otherwise the learners of the first flag would be removed from the cluster.
      (text: string, before: SetOptions["learners"]) => [...(before ?? []), ...parseMemberWords(text)],
    )
    .option("--force", "change it even if new voters lag, or too few voters respond")
    .action(async (words: readonly string[], options: SetOptions) => {
      const voters = words.flatMap((word) => parseMemberWords(word));
      const { force = false } = options;
      const members = [...toMembers(voters, false), ...toMembers(options.learners ?? [], true)];
      await show(options, (client) => client.changeMembership(members, { force }));
    });
  command
    .command("init")
    .description(
      "Form a cluster of empty nodes that were all started with --join. This is an alternative to starting them with --members.",
    )
    .argument("<id=host:port...>", "the voters: each node's --id and --advertise")
    .action(async (words: readonly string[], options: ClientOptions) => {
      const voters = words.map((word) => parseMember(word));
      const [first] = voters;
      if (first === undefined) throw new CommandError(ExitStatus.usage, "name at least one node");
      const [, endpoint] = first;
      await show({ ...options, endpoints: [endpoint] }, (client) =>
        client.initialize(endpoint, toMembers(voters, false)),
      );
    });
}

function addReplace(command: Command, show: Show, output: Output): void {
  addEachGroupOptions(command.command("replace"))
    .description(
      "Replace a member by a new node: adds the new one as a learner, promotes it, then removes the old one, in all its groups unless --group names one. If this is interrupted, repeat it. Start the new node with --join first.",
    )
    .argument("<id>", "the node to replace; it may be down", parseNodeId)
    .requiredOption(
      "--with <id=host:port>",
      "the new node, with an id that was never used in this cluster",
      parseMember,
    )
    .addOption(waitOption())
    .action(async (oldId: bigint, options: ReplaceOptions) => {
      const progress = progressOn();
      const [newId, address] = options.with;
      const replacement = { oldId, newId, address, waitMs: options.waitMs };
      if (await changeAllGroups(options, (host) => planReplacement(host, replacement), output)) return;
      await show(options, (client) =>
        replaceMember(
          client,
          options.endpoints,
          { ...replacement, isOneOfManyGroups: options.group !== undefined },
          {
            done: (step) => {
              progress.clear();
              output.note(step);
            },
            waiting: (what) => progress.show(`waiting: ${what}`),
          },
        ),
      ).finally(() => progress.clear());
    });
}

function addRebuild(command: Command, output: Output): void {
  addEachGroupOptions(command.command("rebuild"))
    .description(
      "Rebuild the damaged replicas of a node with many groups in place: removes it from each of these groups, and adds it again. With --group, also a replica that was deleted.",
    )
    .argument("<id>", "the node; it must be running", parseNodeId)
    .addOption(waitOption())
    .action(async (id: bigint, options: EachGroupOptions & Pick<ReplaceOptions, "waitMs">) => {
      const { group, waitMs, endpoints } = options;
      const host = await (group === undefined ? queryHost(options, "all") : queryOneGroup(options, group));
      if (host === undefined || group === 0n) {
        const problem = `${endpoints.join(", ")}: no node with many groups responds, or the group is 0; use \`member replace\` for those`;
        throw new CommandError(ExitStatus.failed, problem);
      }
      await changeEachGroup(
        options,
        host,
        (facts) => planRebuild(facts, id, waitMs, group !== undefined),
        output,
      );
    });
}

/**
 * Applies a plan to all groups. Returns false, without changing anything, if the nodes have a single group or --group selects
 * one.
 */
async function changeAllGroups(
  options: EachGroupOptions,
  planFor: (host: HostFacts) => GroupPlan,
  output: Output,
): Promise<boolean> {
  const host = options.group === undefined ? await queryHost(options, "all") : undefined;
  if (host !== undefined) await changeEachGroup(options, host, planFor, output);
  else if (options.dryRun === true)
    throw new CommandError(
      ExitStatus.usage,
      "--dry-run is for all groups of nodes that have many, and no such node responds; nothing was changed",
    );
  return host !== undefined;
}

function addEachGroupOptions(command: Command): Command {
  return command
    .option("--dry-run", "with many groups: print the plan, and change nothing")
    .addOption(
      new Option("--parallel <groups>", "with many groups: the number of groups to change concurrently")
        .default(DEFAULT_PARALLEL)
        .argParser((text: string) => parseCount(text, 1, MAX_PARALLEL)),
    );
}

function waitOption(): Option {
  return new Option("--wait-ms <milliseconds>", "how long the new node may take to catch up with a group")
    .default(DEFAULT_WAIT_MS)
    .argParser((text: string) => parseCount(text, 0, MAX_WAIT_MS));
}

/** Parses a list such as `1,4=host:port`. */
function parseMemberWords(text: string): (readonly [bigint, string])[] {
  return text.split(",").map(parseMemberWord);
}

function toMembers(list: readonly (readonly [bigint, string])[], learner: boolean): ClusterMember[] {
  return list.map(([id, address]) => ({ id, address, learner }));
}

function toTable(membership: ClusterMembers): string[] {
  const rows = membership.members.map((member) => [
    String(member.id),
    member.address,
    member.learner ? "learner" : "voter",
  ]);
  const table = formatTable(["id", "address", "role"], rows, new Set(["id"]));
  return membership.joint ? [...table, "", "A membership change is in progress."] : table;
}

function toJson(membership: ClusterMembers): string {
  const members = membership.members.map(({ id, address, learner }) => ({ id, address, learner }));
  return toJsonLine({ members, index: membership.index, joint: membership.joint });
}
