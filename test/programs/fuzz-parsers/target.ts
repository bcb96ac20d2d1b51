// A parser under test, with the rules that it must keep for every input.

/** A list of chunks, such as frames or header blocks. Mutations move whole chunks, and change the bytes in them. */
export type Input = readonly Buffer[];

export interface Target {
  /** The inputs with which the search begins. */
  readonly seeds: readonly Input[];
  /** @throws if the parser breaks a rule */
  run(input: Input): void | Promise<void>;
}
