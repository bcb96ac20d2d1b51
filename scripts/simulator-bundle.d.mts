// Types of simulator-bundle.mjs, for the tests of the simulator.

export function bundleSimulator(options: {
  /** A file of test/programs/simulation. */
  entry: string;
  /** Its name among the caches of this package. */
  outfile: string;
  /** A file of src/ that has other contents in this bundle. */
  replaced?: { path: string; contents: string };
}): Promise<string>;
