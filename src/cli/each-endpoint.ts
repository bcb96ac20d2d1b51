// Sends the same call to every endpoint, and prints a table of the results, with the errors of the nodes that failed.

import type { PlacementClient } from "../store/client/client.js";
import type { ClientOptions } from "./arguments.js";
import { toCommandError, withClient } from "./client-session.js";
import { CommandError, ExitStatus } from "./exit-status.js";
import { formatTable, type Output, toJsonLine } from "./output.js";
import { progressOn } from "./progress.js";

export interface EndpointQuery<Result extends object> {
  ask(client: PlacementClient, endpoint: string): Promise<Result>;
  /** The column headings. All columns are numeric. */
  readonly columns: readonly string[];
  row(response: Result): readonly string[];
  /** Returns a remark to print below the table. */
  note?(response: Result): string | undefined;
}

const CONNECT_DEADLINE_MS = 2_000;

type EndpointResult<Result> =
  | { readonly endpoint: string; readonly response: Result }
  | { readonly endpoint: string; readonly problem: CommandError };

/**
 * Calls the endpoints one at a time. Sets exit status 1 if some of them fail.
 * @throws CommandError of the first endpoint if all fail
 */
export async function callEachEndpoint<Result extends object>(
  options: ClientOptions,
  output: Output,
  end: (status: ExitStatus) => void,
  query: EndpointQuery<Result>,
): Promise<void> {
  const progress = progressOn();
  const results = await withClient(options, async (client) => {
    const all: EndpointResult<Result>[] = [];
    for (const [at, endpoint] of options.endpoints.entries()) {
      progress.show(`${endpoint}: ${at} of ${options.endpoints.length} nodes are done`);
      all.push(await callEndpoint(client, endpoint, options, query));
    }
    return all;
  }).finally(() => progress.clear());
  const problems = results.flatMap((one) => ("problem" in one ? [one.problem] : []));
  const [problem] = problems;
  if (problem !== undefined && problems.length === results.length) throw problem;
  for (const line of options.json === true ? toJson(results) : toTable(results, query)) output.line(line);
  if (problem !== undefined) end(ExitStatus.failed);
}

async function callEndpoint<Result extends object>(
  client: PlacementClient,
  endpoint: string,
  { deadlineMs }: ClientOptions,
  query: EndpointQuery<Result>,
): Promise<EndpointResult<Result>> {
  try {
    // The call may have a long deadline, so probe first to detect a stopped node quickly.
    await client.metrics(endpoint, { deadlineMs: Math.min(deadlineMs, CONNECT_DEADLINE_MS) });
    return { endpoint, response: await query.ask(client, endpoint) };
  } catch (error) {
    const problem = toCommandError(error);
    if (problem instanceof CommandError) return { endpoint, problem };
    throw error;
  }
}

function toTable<Result extends object>(
  results: readonly EndpointResult<Result>[],
  { columns, row, note }: EndpointQuery<Result>,
): string[] {
  const rows = results.map((one) =>
    "problem" in one ? [one.endpoint, "failed"] : [one.endpoint, ...row(one.response)],
  );
  const remarks = results.flatMap((one) => {
    if ("problem" in one) return [one.problem.message];
    const said = note?.(one.response);
    return said === undefined ? [] : [`${one.endpoint}: ${said}`];
  });
  const table = formatTable(["endpoint", ...columns], rows, new Set(columns));
  return remarks.length === 0 ? table : [...table, "", ...remarks];
}

function toJson<Result extends object>(results: readonly EndpointResult<Result>[]): string[] {
  return results.map((one) =>
    toJsonLine(
      "problem" in one
        ? { endpoint: one.endpoint, problem: one.problem.message, reason: one.problem.reason }
        : { endpoint: one.endpoint, ...one.response },
    ),
  );
}
