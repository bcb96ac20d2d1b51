// Refuses a command without an idempotency key in a handler that a retry runs again.
//
// Up to its first `await`, a handler is always watched. Afterwards, only an async context tells whose command it is. That also
// reaches the tasks of other calls in a shared queue. So it is used only until the handler
// has shown that it passes keys, or that it sends no commands.

import { AsyncLocalStorage } from "node:async_hooks";
import { invalid, type RaftNodeError } from "../../raft/runtime/errors.js";
import { tryAsync } from "../../util/try-async.js";
import type { CommandOptions } from "./command-options.js";

const WATCHED_RUNS = 1_000;

interface Run {
  readonly handler: RepeatableHandler;
}

const context = new AsyncLocalStorage<Run>();
/** The runs that are watched through `context`. A timer or a queue can keep the context of a run that has ended. */
const watched = new Set<Run>();
/** The handler whose synchronous part is running. */
let onStack: RepeatableHandler | undefined;

export class RepeatableHandler {
  #runsLeft = WATCHED_RUNS;

  constructor(private readonly method: string) {}

  /** Call it when the running handler has shown that it passes keys. */
  static trustCurrent(): void {
    const handler = currentHandler();
    if (handler === undefined || handler.#runsLeft <= 0) return;
    handler.#runsLeft = 0;
    for (const run of watched) if (run.handler === handler) stopWatching(run);
  }

  /** Returns the error for a command that a retry of the running handler would apply again. */
  static refusalOf(command: string, options: CommandOptions | undefined): RaftNodeError | undefined {
    const handler = currentHandler();
    if (handler === undefined) return undefined;
    if ("idempotencyKey" in Object(options)) {
      RepeatableHandler.trustCurrent();
      return undefined;
    }
    if (handler.#runsLeft > 0) handler.#runsLeft = Number.POSITIVE_INFINITY;
    return invalid(
      `${handler.method} is declared IDEMPOTENT, so a retry would apply the command ${command} again: pass commandOptions(context) to it, ` +
        "or { idempotencyKey: undefined } if a repetition does no harm",
    );
  }

  run<T>(handle: () => T | Promise<T>): T | Promise<T> {
    if (this.#runsLeft <= 0) return this.#begin(handle);
    const run: Run = { handler: this };
    watched.add(run);
    return tryAsync(() => context.run(run, () => this.#begin(handle))).finally(() => {
      this.#runsLeft -= 1;
      stopWatching(run);
    });
  }

  /** Watches a stream up to its first response, after which no transport repeats the call. */
  stream<T>(responses: AsyncIterable<T>): AsyncIterable<T> {
    const source = responses[Symbol.asyncIterator]();
    let hasBegun = false;
    const iterator: AsyncIterator<T> = {
      next: () => {
        if (hasBegun) return source.next();
        hasBegun = true;
        return tryAsync(() => this.run(() => source.next()));
      },
      ...(source.return && { return: source.return.bind(source) }),
      ...(source.throw && { throw: source.throw.bind(source) }),
    };
    return { [Symbol.asyncIterator]: () => iterator };
  }

  #begin<T>(handle: () => T): T {
    const outer = onStack;
    onStack = this;
    try {
      return handle();
    } finally {
      onStack = outer;
    }
  }
}

function currentHandler(): RepeatableHandler | undefined {
  if (onStack !== undefined || watched.size === 0) return onStack;
  const run = context.getStore();
  return run !== undefined && watched.has(run) ? run.handler : undefined;
}

function stopWatching(run: Run): void {
  if (watched.delete(run) && watched.size === 0) context.disable();
}
