// `placement-center member`: lists and changes the members of the cluster.

import { Command, Option } from "commander";
import type { HostSurvey } from "../../admin/diagnosis/check-placement.js";
import { DEFAULT_PARALLEL, DEFAULT_WAIT_MS, MAX_PARALLEL } from "../../admin/hosts/executor.js";
import type { HostOperation } from "../../admin/hosts/operation.js";
import { MAX_REPLICAS } from "../../embed/host/groups/place-group.js";
import { ProcessState } from "../../gen/service_pb.js";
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
import {
  deleteRemoved,
  dryRunOption,
  type OperationOptions,
  operate,
  refuseDryRun,
} from "../groups/host-operation.js";
import { queryHost, queryOneGroup } from "../groups/query-host.js";
import { processList } from "../groups/show-host.js";
import { replaceMember } from "../member-replace.js";
import { formatTable, type Output, toJsonLine } from "../output.js";
import { progressOn } from "../progress.js";

interface ForceOptions extends OperationOptions {
  readonly force?: boolean;
}

interface ReplaceOptions extends OperationOptions {
  readonly with: readonly [bigint, string];
  readonly waitMs: number;
}

interface ShrinkOptions extends ForceOptions {
  readonly shrink?: boolean;
}

interface SetOptions extends ShrinkOptions {
  readonly learners?: readonly (readonly [bigint, string])[];
}

const MAX_WAIT_MS = 86_400_000;

/** Runs a call that reads or changes the membership, and prints the result. */
type Show = (
  options: ClientOptions,
  ask: (client: PlacementClient) => Promise<ClusterMembers>,
) => Promise<ClusterMembers>;

export function memberCommand(output: Output): Command {
  const show: Show = async (options, ask) => {
    const membership = await withClient(options, ask);
    for (const line of options.json ? [toJson(membership)] : toTable(membership)) output.line(line);
    return membership;
  };
  const command = new Command("member").summary(
    "list, add, promote, drain, remove, replace and rebalance members",
  );
  addCommandsForOne(command, show, output);
  addRemove(command, show, output);
  addUpdate(command, show, output);
  addCommandsForAll(command, show, output);
  addReplace(command, show, output);
  addRebuild(command, output);
  for (const child of command.commands) {
    addClientOptions(
      child.addOption(groupOption("the group whose members to use, on nodes with several groups")),
    );
  }
  addPlacement(command, output);
  return command;
}

function addCommandsForOne(command: Command, show: Show, output: Output): void {
  command
    .command("list")
    .description("Show the members known to the first node that responds.")
    .action(async (options: ClientOptions) => {
      const host = await hostsOf(options);
      if (host === undefined || hasGroup0(host)) await show(options, (client) => client.members());
      else for (const line of processList(host, options.json === true)) output.line(line);
    });
  command
    .command("add")
    .description(
      "Add a node that receives the log but does not vote yet. Start it with --join first. With many groups and no --group, it only becomes known: `member rebalance` then gives it replicas.",
    )
    .argument("<id>", "an id that was never used in this cluster", parseNodeId)
    .argument("<host:port>", "the address at which other nodes reach it (its --advertise)", parseHostPort)
    .option("--force", "add it even if no node responds at that address")
    .addOption(dryRunOption())
    .action(async (id: bigint, address: string, options: ForceOptions) => {
      const { force = false } = options;
      const host = await hostsOf(options);
      if (host !== undefined && (!hasGroup0(host) || isDraining(host, id)))
        return operate({ type: "add", id, address }, options, output);
      refuseDryRun(options);
      await show(options, (client) => client.addLearner(id, address, { force }));
    });
  addOperationOptions(command.command("promote"))
    .description("Promote a learner that has caught up to voter, in all its groups unless --group names one.")
    .argument("<id>", "the id of the learner", parseNodeId)
    .option("--force", "promote it even if it lags")
    .action(async (id: bigint, options: ForceOptions) => {
      const { force = false } = options;
      if (!force && (await hasNoGroup0(options))) return operate({ type: "promote", id }, options, output);
      refuseDryRun(options);
      await show(options, (client) => client.promote(id, { force }));
    });
}

function addRemove(command: Command, show: Show, output: Output): void {
  addOperationOptions(command.command("remove"))
    .description(
      "Remove a node, running or lost. It can never rejoin a single group with the same id. With many groups and no --group, its replicas move to the other nodes first.",
    )
    .addOption(waitOption())
    .addOption(shrinkOption())
    .argument("<id>", "the id of the node", parseNodeId)
    .option("--force", "remove it even if the remaining reachable voters are not a majority")
    .action(async (id: bigint, options: ShrinkOptions) => {
      const { force = false, shrink, group = 0n } = options;
      if (!force && (await operateOnHosts({ type: "remove", id, shrink }, options, output))) return;
      refuseDryRun(options);
      const { index } = await show(options, (client) => client.remove(id, { force }));
      if (group !== 0n) output.note(await deleteRemoved(options, group, id, index));
    });
}

function addUpdate(command: Command, show: Show, output: Output): void {
  addOperationOptions(command.command("update"))
    .description(
      "Change the address of a member, in all its groups unless --group names one. Move the node first with its data, and start it there.",
    )
    .argument("<id>", "the id of the node", parseNodeId)
    .argument("<host:port>", "the address at which other nodes reach it (its --advertise)", parseHostPort)
    .option("--force", "change it even if no node responds at that address")
    .action(async (id: bigint, address: string, options: ForceOptions) => {
      const { force = false } = options;
      if (await operateOnHosts({ type: "update", id, address, force }, options, output)) return;
      await show(options, (client) => client.updateAddress(id, address, { force }));
    });
}

function addCommandsForAll(command: Command, show: Show, output: Output): void {
  addOperationOptions(command.command("set"))
    .description(
      "Set the membership to exactly these members in one step, by joint consensus if more than one voter changes. " +
        "Start new nodes with --join first. Members that are not listed are removed permanently. " +
        "With many groups and no --group, their replicas move to the listed nodes first.",
    )
    .addOption(waitOption())
    .addOption(shrinkOption())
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
      const { force = false, learners = [], shrink } = options;
      if (await hasNoGroup0(options)) {
        if (force || learners.length > 0)
          throw new CommandError(ExitStatus.usage, "--learners and --force apply to one group: add --group");
        const listed = voters.map(([id, address]) => ({ id, address: address || undefined }));
        return operate({ type: "set", members: listed, shrink }, options, output);
      }
      refuseDryRun(options);
      const members = [...toMembers(voters, false), ...toMembers(learners, true)];
      await show(options, (client) => client.changeMembership(members, { force }));
    });
  addOperationOptions(command.command("init"))
    .description(
      "Form a cluster of empty nodes that were all started with --join. This is an alternative to starting them with --members. With many groups and no --group, the nodes become known to each other, and the groups that wait for members on all of them start.",
    )
    .argument("<id=host:port...>", "the voters: each node's --id and --advertise")
    .action(async (words: readonly string[], options: OperationOptions) => {
      const voters = words.map((word) => parseMember(word));
      const [first] = voters;
      if (first === undefined) throw new CommandError(ExitStatus.usage, "name at least one node");
      const [, endpoint] = first;
      const members = toMembers(voters, false);
      const listed = { ...options, endpoints: members.map(({ address }) => address) };
      if (await hasNoGroup0(listed)) return operate({ type: "init", members }, listed, output);
      refuseDryRun(options);
      await show({ ...options, endpoints: [endpoint] }, (client) => client.initialize(endpoint, members));
    });
}

function addReplace(command: Command, show: Show, output: Output): void {
  addOperationOptions(command.command("replace"))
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
      if (await operateOnHosts({ type: "replace", id: oldId, newId, address }, options, output)) return;
      const { endpoints, waitMs, group } = options;
      const done = (step: string): void => {
        progress.clear();
        output.note(step);
      };
      const waiting = (what: string): void => progress.show(`waiting: ${what}`);
      const { index } = await show(options, (client) =>
        replaceMember(
          client,
          endpoints,
          { oldId, newId, address, waitMs, isOneOfManyGroups: group !== undefined },
          { done, waiting },
        ),
      ).finally(() => progress.clear());
      if (group !== undefined && group !== 0n) output.note(await deleteRemoved(options, group, oldId, index));
    });
}

function addRebuild(command: Command, output: Output): void {
  addOperationOptions(command.command("rebuild"))
    .description(
      "Rebuild the damaged replicas of a node with many groups in place: removes it from each of these groups, and adds it again. With --group, also a replica that was deleted.",
    )
    .argument("<id>", "the node; it must be running", parseNodeId)
    .addOption(waitOption())
    .action(async (id: bigint, options: OperationOptions) => {
      const { group } = options;
      if (group !== undefined) await queryOneGroup(options, group);
      await operate({ type: "rebuild", id, group }, options, output);
    });
}

function addPlacement(command: Command, output: Output): void {
  const drain = addOperationOptions(command.command("drain"))
    .description(
      "Move all replicas off a node with many groups, and delete its data. It stays known, and receives no replicas until `member add` names it again.",
    )
    .argument("<id>", "the node to empty", parseNodeId)
    .action((id: bigint, options: OperationOptions) => operate({ type: "drain", id }, options, output));
  const rebalance = addOperationOptions(command.command("rebalance"))
    .description(
      "Even out the replicas of many groups over the nodes, separate voters that share a zone, and delete the data of removed replicas.",
    )
    .option("--replicas <count>", "also add voters to groups that have fewer than this", (text: string) =>
      parseCount(text, 1, MAX_REPLICAS),
    )
    .action((options: OperationOptions & { readonly replicas?: number }) =>
      operate({ type: "rebalance", replicas: options.replicas }, options, output),
    );
  for (const child of [drain, rebalance]) addClientOptions(child.addOption(waitOption()));
}

/** Returns the processes, and group 0 if they have it. Returns undefined if they have a single group, or --group selects one. */
async function hostsOf(options: ClientOptions): Promise<HostSurvey | undefined> {
  if (options.group !== undefined || (await queryHost(options, "unhealthy")) === undefined) return undefined;
  return queryHost(options, { id: 0n });
}

/** The commands that add and list members apply to group 0 where there is one. */
function hasGroup0({ groups }: HostSurvey): boolean {
  return groups.length > 0;
}

/** Whether the nodes have many groups but no group 0, and --group selects none. */
async function hasNoGroup0(options: ClientOptions): Promise<boolean> {
  const host = await hostsOf(options);
  return host !== undefined && !hasGroup0(host);
}

function isDraining({ directory }: HostSurvey, id: bigint): boolean {
  return directory?.entries.find((entry) => entry.id === id)?.state === ProcessState.DRAINING;
}

/** Returns false, without changing anything, if the nodes have a single group or --group selects one. */
async function operateOnHosts(
  operation: HostOperation<bigint>,
  options: OperationOptions,
  output: Output,
): Promise<boolean> {
  const isHost = (await hostsOf(options)) !== undefined;
  if (isHost) await operate(operation, options, output);
  else refuseDryRun(options);
  return isHost;
}

function addOperationOptions(command: Command): Command {
  return command
    .addOption(dryRunOption())
    .addOption(
      new Option("--parallel <groups>", "with many groups: the number of groups to change concurrently")
        .default(DEFAULT_PARALLEL)
        .argParser((text: string) => parseCount(text, 1, MAX_PARALLEL)),
    );
}

function shrinkOption(): Option {
  return new Option("--shrink", "with many groups: drop the replicas that no other node can take");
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
