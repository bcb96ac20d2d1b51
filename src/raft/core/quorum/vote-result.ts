// The result of a vote. Elections, read confirmation and check-quorum all use it.

/** `pending` means that the missing votes could still decide it either way. */
export type VoteResult = "pending" | "lost" | "won";
