// `placement-center compact`: makes nodes compact their logs now, without waiting for the logs to grow.

import { Command } from "commander";
import {
  addClientOptions,
  type ClientOptions,
  groupOption,
  LONG_DEADLINE_MS,
  parseIndex,
} from "../arguments.js";
import { callEachEndpoint } from "../each-endpoint.js";
import type { ExitStatus } from "../exit-status.js";
import type { Output } from "../output.js";

interface CompactOptions extends ClientOptions {
  readonly upTo?: bigint;
  readonly file?: boolean;
}

export function compactCommand(output: Output, end: (status: ExitStatus) => void): Command {
  const command = new Command("compact")
    .summary("compact the logs of nodes, and free disk space")
    .description(
      "Compact the log of every node of --endpoints, removing entries that its state on disk already contains. Nodes " +
        "do this automatically; use this command when a disk is filling up. Members that lag behind get a snapshot.",
    )
    .option(
      "--up-to <index>",
      "keep the entries after this index (default or 0: as few as possible)",
      parseIndex,
    )
    .addOption(groupOption("the group to compact, on nodes with several groups"))
    .option("--file", "also rewrite the files of the log and the store without their free pages");
  return addClientOptions(command, LONG_DEADLINE_MS).action((options: CompactOptions) =>
    callEachEndpoint(options, output, end, {
      ask: (client, endpoint) =>
        client.compact(endpoint, { upToIndex: options.upTo, file: options.file ?? false }),
      columns: ["first index", "file bytes", "free bytes"],
      row: ({ firstIndex, fileBytes, freeBytes }) => [
        String(firstIndex),
        String(fileBytes),
        String(freeBytes),
      ],
      note: ({ fileKept }) =>
        fileKept
          ? "the log file was not rewritten: the disk has no space for a copy, or the write load is too high"
          : undefined,
    }),
  );
}
