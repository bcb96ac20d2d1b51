// Lets the tests of a file share the runs of the simulator, while each test can still run alone.

export function oncePerSeed<T>(run: (seed: number) => T): (seed: number) => T {
  const results = new Map<number, T>();
  return (seed) => {
    const result = results.get(seed) ?? run(seed);
    results.set(seed, result);
    return result;
  };
}
