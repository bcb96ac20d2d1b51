// `raft-node call`: runs a command or a query that the nodes of a database expose.

import { fromJson, type JsonValue } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import { ConnectError } from "@connectrpc/connect";
import { Command, Option } from "commander";
import { PlacementError } from "../../client/error.js";
import { CallScope } from "../../database/client/call-limits.js";
import type { Argument, DatabaseCalls } from "../../database/client/database-calls.js";
import { requireExactNumbers, toJsonText } from "../../database/protocol/values/json-text.js";
import { ErrorDetail_Outcome } from "../../gen/raftnode/common_pb.js";
import type { DescribeDatabaseResponse } from "../../gen/raftnode/database_pb.js";
import { CommandFailed, HANDLER_FAILED } from "../../protocol/command-errors.js";
import { CommandRejected } from "../../protocol/command-rejected.js";
import { errorDetail } from "../../protocol/connect-errors.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { parseJson } from "../../util/json.js";
import { messageOf } from "../../util/thrown.js";
import { addClientOptions, type ClientOptions, groupOption } from "../arguments.js";
import { withDatabase } from "../client-session.js";
import { CommandError, ExitStatus, usage } from "../exit-status.js";
import type { Output } from "../output.js";

type Kind = "command" | "query";

interface CallOptions extends ClientOptions {
  readonly kind?: Kind;
  readonly idempotencyKey?: string;
}

export function callCommand(output: Output, end: (status: ExitStatus) => void): Command {
  return addClientOptions(
    new Command("call")
      .summary("run a command or query of a database")
      .description(
        "Run a command or a query that the nodes list in their option expose, and print its result as JSON. The exit status " +
          "is 6 if the command is rejected.",
      )
      .argument("<name>", "the name of the command or query")
      .argument("[input]", `JSON, as in '{"seat":12}' or '"Ada"'; after \`--\` it may begin with a dash`)
      .option("--idempotency-key <key>", "a command that repeats this key gets the first result")
      .addOption(groupOption("the group to call, on nodes with several groups"))
      .addOption(
        new Option("--kind <kind>", "needed only if a command and a query have this name").choices([
          "command",
          "query",
        ]),
      ),
  ).action(async (name: string, input: string | undefined, options: CallOptions) => {
    const argument = parseInput(input);
    try {
      const result = await withDatabase(options, (calls) =>
        run(calls, name, argument, options).catch((error: unknown) =>
          Promise.reject(asClientError(error, options)),
        ),
      );
      if (options.json) output.line(toJsonText(result === undefined ? {} : { result }));
      else if (result !== undefined) output.line(toJsonText(result));
    } catch (error) {
      if (!(error instanceof CommandRejected)) throw error;
      end(ExitStatus.refused);
      const { code, message, details } = error;
      const hasDetails = details !== undefined;
      if (options.json)
        output.line(toJsonText({ rejection: { code, message, ...(hasDetails && { details }) } }));
      else
        output.note(
          `${name} was rejected as ${code}: ${message}${hasDetails ? ` ${toJsonText(details)}` : ""}`,
        );
    }
  });
}

async function run(
  calls: DatabaseCalls,
  name: string,
  argument: Argument,
  { kind: given, idempotencyKey, deadlineMs: totalMs }: CallOptions,
): Promise<unknown> {
  const limits = new CallScope({}, totalMs);
  const kind = given ?? kindOf(name, await calls.describe());
  const deadlineMs = limits.requireTime();
  if (kind === "command") return calls.command(name, argument, { idempotencyKey, deadlineMs });
  if (idempotencyKey === undefined) return calls.query(name, argument, { deadlineMs });
  throw usage(`${name} is a query, which takes no --idempotency-key`);
}

function kindOf(name: string, { commands, queries }: DescribeDatabaseResponse): Kind {
  const isCommand = commands.includes(name);
  const isQuery = queries.includes(name);
  if (isCommand !== isQuery) return isCommand ? "command" : "query";
  if (isCommand) throw usage(`${name} is both a command and a query: choose one with --kind`);
  const listed = `its commands are: ${commands.join(", ") || "none"}; its queries are: ${queries.join(", ") || "none"}`;
  const problem = `the node does not list ${name} in its option expose; ${listed}`;
  throw new CommandError(ExitStatus.failed, problem, "unimplemented");
}

/** It is sent as curl would send it, so that a protobuf message has protobuf's JSON mapping. */
function parseInput(text: string | undefined): Argument {
  if (text === undefined) return { case: undefined };
  let advice = `; quote it for the shell, as in '{"seat":12}', or '"Ada"' for a string`;
  try {
    const json = parseJson(text) as JsonValue;
    advice = "";
    requireExactNumbers(text);
    return { case: "input", value: fromJson(ValueSchema, json) };
  } catch (error) {
    throw usage(`the input is not valid JSON: ${messageOf(error)}${advice}`);
  }
}

/** Returns the error that the other commands get for the same cause, which decides the exit status and the advice. */
function asClientError(error: unknown, { idempotencyKey }: CallOptions): unknown {
  if (error instanceof CommandFailed)
    return new CommandError(ExitStatus.failed, error.message, HANDLER_FAILED);
  if (error instanceof ConnectError) {
    const detail = errorDetail(error);
    // `expose.authorize` states no outcome, because it may have allowed an earlier call with this key.
    const isInDoubt = idempotencyKey !== undefined && detail?.outcome === ErrorDetail_Outcome.UNSPECIFIED;
    return new PlacementError(
      error.rawMessage,
      detail?.reason ?? "unimplemented",
      isInDoubt ? "unknown" : "notApplied",
      undefined,
      error,
    );
  }
  if (!(error instanceof RaftNodeError)) return error;
  const reason = errorDetail(error.cause)?.reason === "unreachable" ? "unreachable" : error.code;
  return new PlacementError(error.message, reason, error.outcome, undefined, error.cause);
}
