// Loggers that add the group id to each message. Messages that all groups log at once, as with a slow disk, are rate-limited.

import type { GroupId } from "../../raft/core/types.js";
import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import { roleOf } from "../group-zero.js";

/** How often the same message is logged per period. Further occurrences are logged at debug level. */
const MAX_TIMES = 10;
const PERIOD_MS = 10_000;

export class GroupLoggers {
  /** How often each message was logged in this period. */
  readonly #times = new Map<string, number>();
  #sinceMs = Number.NEGATIVE_INFINITY;

  constructor(
    private readonly logger: Logger,
    private readonly clock: Pick<Clock, "nowMs">,
  ) {}

  /** Group 0 is usually the only group, so it logs unchanged. Other groups log their info messages at debug level. */
  of(groupId: GroupId): Logger {
    const { logger } = this;
    if (!roleOf(groupId).isOneOfMany) return logger;
    const group = groupId.toString();
    return {
      debug: (fields, message) => logger.debug({ group, ...fields }, message),
      info: (fields, message) => logger.debug({ group, ...fields }, message),
      warn: (fields, message) => this.#log("warn", { group, ...fields }, message),
      error: (fields, message) => this.#log("error", { group, ...fields }, message),
    };
  }

  #log(level: "warn" | "error", fields: object, message: string): void {
    const nowMs = this.clock.nowMs();
    if (nowMs - this.#sinceMs >= PERIOD_MS) {
      this.#sinceMs = nowMs;
      this.#times.clear();
    }
    const times = (this.#times.get(message) ?? 0) + 1;
    this.#times.set(message, times);
    if (times > MAX_TIMES) this.logger.debug(fields, message);
    else if (times < MAX_TIMES) this.logger[level](fields, message);
    else this.logger[level]({ ...fields, more: "suppressed: many groups log the same message" }, message);
  }
}
