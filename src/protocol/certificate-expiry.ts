// A node's log, `doctor` and the console must agree on when a certificate is about to expire.

export const EXPIRY_WARNING_MS = 14 * 24 * 60 * 60 * 1_000;
