// Runs a command's work with a client, and says of every failure what a person may conclude from it.

import { ConnectDialer } from "../embed/peer-dialer.js";
import { PlacementClient } from "../placement/client/client.js";
import { authorizationHeader } from "../placement/client/credentials.js";
import { PlacementError } from "../placement/client/error.js";
import { PlacementConfigInvalid } from "../placement/config.js";
import { isTlsMismatch } from "../rpc/transport-errors.js";
import type { ClientOptions } from "./arguments.js";
import { certificateProblem, readAgain, readClientTls, readToken } from "./client-files.js";
import { CommandError, ExitStatus } from "./exit-status.js";

/** @throws CommandError with the exit status that the failure deserves. */
export async function withClient<Result>(
  options: ClientOptions,
  work: (client: PlacementClient) => Promise<Result>,
): Promise<Result> {
  const client = openClient(options);
  try {
    return await work(client);
  } catch (error) {
    throw describeFailure(error, options);
  } finally {
    await client.close();
  }
}

/** With what to do about it. */
export function describeFailure(error: unknown, options: ClientOptions): unknown {
  // A node is there, but does not like the certificate, or the other way round: those words say what to do.
  const problem = isTlsMismatch(error) ? "" : certificateProblem(options);
  return withAdvice(toCommandError(error), problem);
}

/** For calls to each node by itself, which are made once. @throws CommandError when a file cannot be read */
export async function withDialer<Result>(
  options: ClientOptions,
  work: (dialer: ConnectDialer) => Promise<Result>,
): Promise<Result> {
  const tls = readClientTls(options);
  const dialer = new ConnectDialer({
    tls: tls && (() => tls),
    authorization: authorizationHeader(readToken(options)),
  });
  try {
    return await work(dialer);
  } finally {
    await dialer.close();
  }
}

/** @throws CommandError when the files of TLS cannot be used */
function openClient(options: ClientOptions): PlacementClient {
  const { endpoints, deadlineMs, group } = options;
  try {
    const tls = readAgain(() => readClientTls(options));
    return new PlacementClient({
      endpoints,
      deadlineMs,
      group,
      tls: tls() && (() => tls() ?? {}),
      token: readAgain(() => readToken(options)),
    });
  } catch (error) {
    throw toCommandError(error);
  }
}

const ADVICE: ReadonlyMap<string, string> = new Map([
  ["unreachable", "start a node there, or name others with --endpoints or PLACEMENT_ENDPOINTS"],
  ["noLeader", "run `placement-center doctor` to see which nodes are missing"],
]);

/** @param known the advice where no node was reached; empty: nothing */
function withAdvice(error: unknown, known: string | undefined): unknown {
  if (!(error instanceof CommandError)) return error;
  const usual = ADVICE.get(error.reason);
  const advice = error.reason === "unreachable" ? (known ?? usual) : usual;
  if (advice === undefined || advice === "") return error;
  return new CommandError(error.exitStatus, `${error.message}; ${advice}`, error.reason);
}

/** The cluster is there, and does not let this client do that. */
export const REFUSALS: ReadonlySet<string> = new Set(["unauthenticated", "permissionDenied"]);

/** No node answers, or none can serve the call at the moment. */
const UNAVAILABLE: ReadonlySet<string> = new Set([
  "unreachable",
  "connectionLost",
  "aborted",
  "noLeader",
  "notLeader",
  "notMember",
  "proposalDropped",
  "readDropped",
  "inboxFull",
  "nodeStopped",
  "shuttingDown",
  "deadlineExceeded",
  "outcomeUnknown",
]);

/** Anything that a client did not throw on purpose comes back as it is. */
export function toCommandError(error: unknown): unknown {
  if (error instanceof PlacementConfigInvalid) return new CommandError(ExitStatus.usage, error.message);
  if (!(error instanceof PlacementError)) return error;
  const { reason, outcome, requestId } = error;
  const message =
    reason === "internal" && requestId !== undefined
      ? `${error.message} (the node's log has more under ${requestId})`
      : error.message;
  if (reason === "invalidArgument") return new CommandError(ExitStatus.usage, message, reason);
  if (reason === "leaseNotFound") return new CommandError(ExitStatus.notFound, message, reason);
  if (outcome === "unknown") {
    const advice = "it may or may not have taken effect: check before you repeat it";
    return new CommandError(ExitStatus.outcomeUnknown, `${message}; ${advice}`, reason);
  }
  return new CommandError(
    outcome === "notApplied" && UNAVAILABLE.has(reason) ? ExitStatus.unavailable : ExitStatus.failed,
    message,
    reason,
  );
}

/**
 * Of a task of several steps, some of which are done: it is not so any more that nothing was changed.
 * @param done what was done, and how to go on. A `CommandError` says so itself
 */
export function partlyDone(error: unknown, done: string): unknown {
  const why = toCommandError(error);
  if (why === error || !(why instanceof CommandError)) return error;
  const { exitStatus, message, reason } = why;
  const status = exitStatus === ExitStatus.outcomeUnknown ? exitStatus : ExitStatus.failed;
  return new CommandError(status, `${message}; ${done}`, reason);
}
