// Writes Prometheus's text format, version 0.0.4. Durations are written in seconds.

/** The number of values in each bucket. `counts` has one more element than there are bounds, for values above the last one. */
export interface HistogramValues {
  readonly boundsMs: readonly number[];
  /** The counts are not cumulative. */
  readonly counts: readonly number[];
  readonly count: number;
  readonly sumMs: number;
}

/** The labels of a Prometheus sample, by name. */
export type Labels = Readonly<Record<string, string>>;

export const PROMETHEUS_CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8";

/** Builds a page of metrics in Prometheus's text format. */
export class PrometheusText {
  /** The lines by metric name, because the samples of one metric must be adjacent. */
  #families = new Map<string, string[]>();

  /** @param prefix is prepended to every name, except in `raw` */
  constructor(private readonly prefix: string) {}

  /** Returns a writer that adds to the same page with another prefix. */
  withPrefix(prefix: string): PrometheusText {
    const text = new PrometheusText(prefix);
    text.#families = this.#families;
    return text;
  }

  /** Writes a value that only increases. Its name should end in `_total`. */
  counter(name: string, help: string, value: number | bigint, labels: Labels = {}): void {
    this.#sample(`${this.prefix}${name}`, "counter", help, value, labels);
  }

  /** Writes a value that can rise and fall. */
  gauge(name: string, help: string, value: number | bigint, labels: Labels = {}): void {
    this.#sample(`${this.prefix}${name}`, "gauge", help, value, labels);
  }

  /** Writes a metric without the prefix, for the standard metrics of a process. */
  raw(name: string, type: "counter" | "gauge", help: string, value: number): void {
    this.#sample(name, type, help, value, {});
  }

  /** Writes a histogram of durations. Its name should end in `_seconds`. */
  histogram(name: string, help: string, values: HistogramValues, labels: Labels = {}): void {
    const family = this.#family(`${this.prefix}${name}`, "histogram", help);
    const full = `${this.prefix}${name}`;
    let sum = 0;
    for (const [at, boundMs] of values.boundsMs.entries()) {
      sum += values.counts[at] ?? 0;
      family.push(line(`${full}_bucket`, sum, { ...labels, le: seconds(boundMs) }));
    }
    family.push(line(`${full}_bucket`, values.count, { ...labels, le: "+Inf" }));
    family.push(line(`${full}_sum`, values.sumMs / 1_000, labels));
    family.push(line(`${full}_count`, values.count, labels));
  }

  toString(): string {
    return `${[...this.#families.values()].flat().join("\n")}\n`;
  }

  #sample(name: string, type: string, help: string, value: number | bigint, labels: Labels): void {
    this.#family(name, type, help).push(line(name, value, labels));
  }

  #family(name: string, type: string, help: string): string[] {
    const known = this.#families.get(name);
    if (known !== undefined) return known;
    const family = [`# HELP ${name} ${escaped(help)}`, `# TYPE ${name} ${type}`];
    this.#families.set(name, family);
    return family;
  }
}

function line(name: string, value: number | bigint, labels: Labels): string {
  const shown = Object.entries(labels).map(
    ([label, text]) => `${label}="${escaped(text).replaceAll('"', '\\"')}"`,
  );
  const braces = shown.length === 0 ? "" : `{${shown.join(",")}}`;
  return `${name}${braces} ${value}`;
}

/** Removes the rounding error of the division: 0.1 ms becomes 0.0001 s. */
function seconds(ms: number): string {
  return `${Number((ms / 1_000).toPrecision(12))}`;
}

function escaped(text: string): string {
  return text.replaceAll("\\", "\\\\").replaceAll("\n", "\\n");
}
