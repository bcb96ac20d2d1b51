// Reports benchmark results as a table, or as one JSON object per line for scripts.

/** The parameters of a measurement. Together with its name, they identify it. */
export type Params = Readonly<Record<string, string | number | boolean>>;

export type Report = (name: string, value: number, unit: string, params?: Params) => void;

/** Option values from the command line, or their defaults. */
export type Options = Readonly<Record<string, number>>;

/** Like `Options`, for options that take several numbers. */
export type Lists = Readonly<Record<string, readonly number[]>>;

/** A benchmark passes its results to `report`, and progress and remarks to `note`. */
export interface Benchmark {
  readonly title: string;
  /** Numbers that may be given as `--name N`. */
  readonly options?: Readonly<Record<string, { readonly text: string; readonly default: number }>>;
  /** Lists of numbers that may be given as `--name N,N,...`. */
  readonly lists?: Readonly<Record<string, { readonly text: string; readonly default: readonly number[] }>>;
  run(report: Report, note: (text: string) => void, options: Options, lists: Lists): Promise<void> | void;
}

export function jsonReport(benchmark: string): Report {
  return (name, value, unit, params = {}) => {
    console.log(JSON.stringify({ name: `${benchmark}/${name}`, value: rounded(value), unit, params }));
  };
}

export const tableReport: Report = (name, value, unit, params = {}) => {
  const paramsText = Object.entries(params)
    .map(([key, setting]) => `${key}=${setting}`)
    .join(" ");
  console.log(`  ${name.padEnd(34)} ${String(rounded(value)).padStart(12)} ${unit.padEnd(12)} ${paramsText}`);
};

/** Rounds to four significant digits, because more would only be noise. */
function rounded(value: number): number {
  return Number(value.toPrecision(4));
}

/** Results use the median, so that one noisy run does not distort them. */
export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = (sorted.length - 1) / 2;
  return ((sorted[Math.floor(middle)] ?? Number.NaN) + (sorted[Math.ceil(middle)] ?? Number.NaN)) / 2;
}

/** Declares a list option that selects from these names by their positions, and by default all. */
export function byPosition(names: readonly string[]): { text: string; default: number[] } {
  return {
    text: names.map((name, at) => `${at + 1}: ${name}`).join(", "),
    default: names.map((_, at) => at + 1),
  };
}
