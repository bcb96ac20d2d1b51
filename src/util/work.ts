// Work of any size that must not block the event loop. It is a generator that yields wherever it may be paused.

import { Lane, type WorkClock } from "./lane.js";

export type { WorkClock };

export type Work<T> = Generator<void, T, void>;

const ITEMS_PER_STEP = 1_024;

/** Runs the work without a pause. */
export function finish<T>(work: Work<T>): T {
  for (;;) {
    const step = work.next();
    if (step.done === true) return step.value;
  }
}

export function* mapInSlices<T, R>(items: Iterable<T>, map: (item: T) => R): Work<R[]> {
  const mapped: R[] = [];
  for (const item of items) if (mapped.push(map(item)) % ITEMS_PER_STEP === 0) yield;
  return mapped;
}

export interface SliceOptions {
  readonly lane: Lane;
  /** Awaited between two slices, and must include `lane.next()`, which is the default. A rejection ends the work. */
  readonly pause?: () => Promise<void>;
  /** Ends a slice early. */
  readonly mustPause?: () => boolean;
}

/** The first slice runs at once, and the others wait in the lane. Work that fits into one slice returns its result directly. */
export function runInSlices<T>(work: Work<T>, options: SliceOptions): T | Promise<T> {
  const first = runSlice(work, options);
  return first.done === true ? first.value : runRemainingSlices(work, options);
}

async function runRemainingSlices<T>(work: Work<T>, options: SliceOptions): Promise<T> {
  for (;;) {
    // Thrown into the work, so that its `finally` blocks run.
    await (options.pause?.() ?? options.lane.next()).catch((error: unknown) => work.throw(error));
    const step = runSlice(work, options);
    if (step.done === true) return step.value;
  }
}

function runSlice<T>(work: Work<T>, { lane, mustPause }: SliceOptions): IteratorResult<void, T> {
  const isOver = lane.slice();
  for (;;) {
    const step = work.next();
    if (step.done === true || isOver() || mustPause?.() === true) return step;
  }
}

export interface Cancellable {
  readonly signal: AbortSignal;
}

/** Runs the work of a call. @param call ends the work when it is cancelled */
export function runInTurns<T>(work: Work<T>, clock: WorkClock, call?: Cancellable): T | Promise<T> {
  const lane = Lane.of(clock, "responses");
  return runInSlices(work, { lane, pause: () => lane.runLater(() => call?.signal.throwIfAborted()) });
}

/**
 * Runs work that many groups may start at once, such as a snapshot. Even its first step may have to wait for a later turn.
 * @param pace is awaited between two slices
 */
export function runInBackground<T>(
  work: Work<T>,
  clock: WorkClock,
  pace?: () => Promise<void>,
): T | Promise<T> {
  const lane = Lane.of(clock, "background");
  const pause = (): Promise<void> => pace?.().then(() => lane.next()) ?? lane.next();
  return lane.run(() => runInSlices(work, { lane, pause }));
}
