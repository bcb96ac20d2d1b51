// The code of a worker thread. The build replaces this module by one that has the bundle of main.ts as a string, because a
// program that bundles this package would not copy a file. See scripts/sqlite-thread.mjs.

const COMPILED = new URL("./main.js", import.meta.url).href.replace(
  /src(?=\/sqlite\/thread\/main\.js$)/,
  "dist",
);

export const THREAD_SOURCE: string = `import(${JSON.stringify(COMPILED)})`;
