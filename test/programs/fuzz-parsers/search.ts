// Fuzzes one parser in this process. An input that takes a new path is kept, and later inputs are mutations of those.

import { Random } from "../../../src/testing/time/random.js";
import { Coverage } from "./coverage.js";
import { mutated } from "./mutations.js";
import type { Input } from "./target.js";

const http2 = (...names: readonly string[]): string[] => names.map((name) => `src/rpc/http2/${name}.ts`);

/** The files whose coverage guides each search. Its target is the file of the same name in this folder. */
export const PARSERS: Readonly<Record<string, readonly string[]>> = {
  frames: http2(
    "frame-input",
    "frame-output",
    "receive-window",
    "reset-limiter",
    "server-connection",
    "server-stream",
    "stream-window-size",
  ),
  hpack: http2("header-decoder", "request-headers"),
  "decoded-size": ["src/rpc/protocols/decoded-size.ts"],
};

export interface SearchOptions {
  /** The checkout. */
  readonly root: string;
  readonly parser: string;
  readonly seed: number;
  readonly isOver: (executions: number) => boolean;
}

export interface SearchReport {
  readonly executions: number;
  readonly corpus: readonly Input[];
  readonly probes: number;
  /** The file and line of each probe that was not reached. */
  readonly missed: readonly string[];
  /** The broken rule, and the chunks of its input in hex. */
  readonly problem: string | undefined;
}

export async function search({ root, parser, seed, isOver }: SearchOptions): Promise<SearchReport> {
  const coverage = new Coverage();
  const target = await coverage.load(root, `test/programs/fuzz-parsers/${parser}.ts`, PARSERS[parser] ?? []);
  const random = new Random(seed);
  const corpus = [...target.seeds];
  let executions = 0;
  let problem: string | undefined;
  while (problem === undefined && !isOver(executions)) {
    const given = target.seeds[executions];
    const input = given ?? mutated(random, corpus);
    executions += 1;
    try {
      await target.run(input);
    } catch (error) {
      const chunks = input.map((chunk) => chunk.toString("hex")).join(" ");
      problem = `${error instanceof Error ? error.stack : error}\ninput: ${chunks}`;
    }
    if (coverage.takeIsNew() && given === undefined) corpus.push(input);
  }
  return { executions, corpus, probes: coverage.probes, missed: coverage.missed, problem };
}
