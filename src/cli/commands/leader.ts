// `placement-center leader`: transfers leadership, and balances leaders across nodes.

import { Command, Option } from "commander";
import {
  addClientOptions,
  type ClientOptions,
  groupOption,
  LONG_DEADLINE_MS,
  parseNodeId,
} from "../arguments.js";
import { withClient } from "../client-session.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import { type BalancedNode, balanceLeaders } from "../groups/balance-leaders.js";
import { dryRunOption, refuseDryRun } from "../groups/host-operation.js";
import { type TransferOptions, transferLeaders } from "../groups/transfer-leaders.js";
import { formatTable, type Output, toJsonLine } from "../output.js";

export function leaderCommand(output: Output, end: (status: ExitStatus) => void): Command {
  const command = new Command("leader").summary("transfer leadership, spread leaders over the nodes");
  const transfer = command
    .command("transfer")
    .description(
      "Transfer leadership to another voter, and wait until it leads. With many groups and no --group, this applies to every group in which the new leader votes. If there is a group 0, it applies to that group alone, unless --from is given.",
    )
    .argument("[id]", "the new leader (default: the current leader chooses)", parseNodeId)
    .addOption(groupOption("the group to transfer, on nodes with several groups"))
    .addOption(
      new Option("--from <id>", "with many groups: transfer only the groups that this node leads")
        .argParser(parseNodeId)
        .conflicts("group"),
    )
    .addOption(dryRunOption())
    .action(async (id: bigint | undefined, options: TransferOptions) => {
      if (await transferLeaders(id, options, output)) return;
      refuseDryRun(options);
      if (options.from !== undefined)
        throw new CommandError(
          ExitStatus.usage,
          "--from is for nodes with many groups, and no such node responds",
        );
      const leaderId = await withClient(options, (client) => client.transfer(id));
      output.line(options.json ? toJsonLine({ leaderId }) : `node ${leaderId} leads`);
    });
  const balance = command
    .command("balance")
    .description(
      "Spread the leaders of many groups evenly over the nodes now. Nodes also do this automatically, some time " +
        "after a node joins or leaves.",
    )
    .action(async (options: ClientOptions) => {
      const nodes = await balanceLeaders(options);
      for (const line of options.json ? nodes.map(toJsonLine) : toTable(nodes)) output.line(line);
      if (nodes.some(({ problem }) => problem !== "")) end(ExitStatus.failed);
    });
  addClientOptions(transfer);
  addClientOptions(balance, LONG_DEADLINE_MS);
  return command;
}

function toTable(nodes: readonly BalancedNode[]): string[] {
  const rows = nodes.map(({ endpoint, id, moved, waiting, problem }) => [
    endpoint,
    ...[id, moved, waiting].map(String),
    problem,
  ]);
  return formatTable(
    ["endpoint", "id", "transferred", "not ready", ""],
    rows,
    new Set(["id", "transferred", "not ready"]),
  );
}
