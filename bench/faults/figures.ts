// The figures of a case, and how they follow from the times of its calls.

/** The unit of each figure. bench/README.md defines them. */
export const FIGURES = {
  "calls-back": "s",
  "streams-back": "s",
  "longest-call": "s",
  "longest-delivery": "s",
  "calls-back-after-repair": "s",
  "streams-back-after-repair": "s",
  "catch-up": "s",
  "sent-per-missing": "ratio",
  "failed-calls": "calls",
  "failed-serializable-reads": "calls",
  elections: "terms",
  acknowledged: "writes",
} as const;

export type Figure = keyof typeof FIGURES;
export type Figures = Readonly<Partial<Record<Figure, number>>>;

/** A call that takes longer counts as interrupted. */
export const LATE_SECONDS = 1.5;

/** A call, or the way of a write from its call into a stream. Times are in seconds. */
export interface Span {
  readonly began: number;
  readonly ended: number;
  readonly hasFailed: boolean;
}

export function nowSeconds(): number {
  return performance.now() / 1_000;
}

export function longest(spans: readonly Span[]): number {
  return Math.max(0, ...spans.map(({ began, ended }) => ended - began));
}

/** The time from `since` until the last late or failed span has ended. It is at least the longest wait after `since`. */
export function backAfter(since: number, spans: readonly Span[]): number {
  const waits = spans.map(({ began, ended, hasFailed }) => {
    const isInterrupted = hasFailed || ended - began > LATE_SECONDS;
    return ended - (isInterrupted ? since : Math.max(since, began));
  });
  return Math.max(0, ...waits);
}
