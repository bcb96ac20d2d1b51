// The messages of the library's limits on a command. Unlike the exceptions of a handler, they hold no secret, so remote callers receive
// them. The log records a failure only as text, which nodes of other versions read too. So these texts are part of its format.

const SPLIT = "split the work into several commands";

export const LIMIT_MESSAGES = {
  entry: (bytes: number, maxBytes: number): string =>
    `its input, result and rows have ${bytes} bytes, but an entry holds ${maxBytes}: ${SPLIT}, or raise the smaller of nodeLimits.maxProposalBytes and transportLimits.maxMessageBytes on every node`,
  value: (maxLength: number): string => `the value has more than ${maxLength} characters when encoded`,
  key: (maxBytes: number, bytes: number): string =>
    `a key may have at most ${maxBytes} bytes when encoded, but this one has ${bytes}`,
  steps: (millions: number): string => `the command exceeds its limit of ${millions} million steps: ${SPLIT}`,
  data: (mib: number): string => `the command exceeds its limit of ${mib} MiB of data: ${SPLIT}`,
} as const;

/** Only callers get this. The text in the log stays as stored logs have it. */
const DELETION_ADVICE = ". To delete many rows, call deleteBatch once in each command";

/** Returns the message of a failed handler if it is one of these. Only its numbers may vary, so it reveals no data. */
export function exceededLimit(problem: string): string | undefined {
  const [first = 0, second = 0] = problem.match(/\d+/g)?.map(Number) ?? [];
  const messages = Object.values(LIMIT_MESSAGES).map((message) => message(first, second));
  return messages.some((text) => problem === text || problem === text + DELETION_ADVICE)
    ? problem
    : undefined;
}

/** Adds advice to the recorded failure of a database's command, if that command was too large. */
export function withDeletionAdvice(problem: string): string {
  return exceededLimit(problem)?.includes(SPLIT) === true ? problem + DELETION_ADVICE : problem;
}
