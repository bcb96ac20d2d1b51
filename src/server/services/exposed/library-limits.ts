// Recognizes the commands that have failed on a limit of the library. Unlike the exceptions of a handler, these hold no secret.

/**
 * The log has only the message of a failure, and the leader may run another version. Each pattern matches a whole message, and admits
 * nothing but numbers, so a handler's exception that quotes one of them reveals no data.
 */
const LIMITS: readonly RegExp[] = [
  /^its input, result and rows have \d+ bytes, but an entry holds \d+: split the work into several commands, or raise the smaller of nodeLimits\.maxProposalBytes and transportLimits\.maxMessageBytes on every node(\. To delete many rows, call deleteBatch once in each command)?$/,
  /^the value has more than \d+ characters when encoded$/,
  /^a key may have at most \d+ bytes when encoded, but this one has \d+$/,
  /^the command exceeds its limit of \d+ (million steps|MiB of data): split the work into several commands(\. To delete many rows, call deleteBatch once in each command)?$/,
];

/** Returns the message of a failed handler if it names a limit of the library. */
export function exceededLimit(problem: string): string | undefined {
  return LIMITS.some((limit) => limit.test(problem)) ? problem : undefined;
}
