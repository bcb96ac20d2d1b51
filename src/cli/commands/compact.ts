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
      "Compact the log of every node of --endpoints: removes entries that its state on disk contains. Nodes do so by themselves; this is for a disk that gets full. Members that lag behind get a snapshot.",
    )
    .option(
      "--up-to <index>",
      "keep the entries after this index (default, and 0: as few as possible)",
      parseIndex,
    )
    .addOption(groupOption("the group whose log it is, where nodes have several"))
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
          ? "the file of the log stays as it is: the disk has no space for a copy of what is in it, or too much is written now"
          : undefined,
    }),
  );
}
