// One test of a contract, independent of any test runner.

/**
 * `run` resolves if the case passes, and rejects with the failed assertion. Register the cases with your test runner:
 * `for (const { name, run } of storageContract(make)) test(name, run)`.
 */
export interface ContractCase {
  readonly name: string;
  run(): Promise<void>;
}
