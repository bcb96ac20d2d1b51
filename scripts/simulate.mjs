// `npm run simulate` builds and runs the simulator. With `--mutants [NAME]`, it reintroduces each known bug and runs seeds until
// one detects it, for at most `--seeds` seeds and `--minutes` minutes per bug, then prints a table. A mutant that names a theme
// is run with that theme.

import { spawn } from "node:child_process";
import { rmSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { filesUnder, read } from "./checkout.mjs";
import { patch } from "./code-patch.mjs";
import { bundleSimulator } from "./simulator-bundle.mjs";

const MUTANT_SEEDS = 500;
const MUTANT_MINUTES = 30;
/** A seed takes a few seconds, so one that is silent for this long has hung. */
const SILENCE_MS = 120_000;
const args = process.argv.slice(2);

const bundles = new Set();
let hunting;

function tidyUp() {
  hunting?.kill("SIGKILL");
  for (const bundle of bundles) rmSync(bundle, { force: true });
}

for (const signal of ["SIGINT", "SIGTERM"]) {
  process.once(signal, () => {
    tidyUp();
    process.exit(130);
  });
}

async function withBundle(replaced, run) {
  const number = Math.random().toString(36).slice(2);
  const bundle = await bundleSimulator({ entry: "main.ts", outfile: `simulator-${number}.mjs`, replaced });
  bundles.add(bundle);
  try {
    return await run(pathToFileURL(bundle).href);
  } finally {
    bundles.delete(bundle);
    rmSync(bundle, { force: true });
  }
}

/** Runs seeds in a child process, because a bug may cause an infinite loop. */
function hunt(url, theme, { seeds, minutes }) {
  const words = ["--seeds", String(seeds), "--first", "--tail", "0"];
  if (theme !== undefined) words.push("--theme", theme);
  const start =
    `const { main } = await import(${JSON.stringify(url)});` +
    `process.exitCode = await main(${JSON.stringify(words)});`;
  const child = spawn(process.execPath, ["--input-type=module", "--eval", start], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  hunting = child;
  let output = "";
  let isSpinning = false;
  const silence = setTimeout(() => {
    isSpinning = true;
    child.kill("SIGKILL");
  }, SILENCE_MS);
  child.stdout.on("data", (chunk) => {
    output += chunk;
    silence.refresh();
  });
  const timeout = setTimeout(() => child.kill("SIGKILL"), minutes * 60_000);
  return new Promise((resolve) => {
    child.on("close", (status) => {
      clearTimeout(timeout);
      clearTimeout(silence);
      const seed = /^seed (\d+): FAILED/m.exec(output)?.[1];
      const tried = new Set(output.match(/^seed \d+: ok/gm)).size;
      const crashed = status !== 0 && status !== null;
      if (seed !== undefined) resolve({ seeds: Number(seed), by: /^violated: ([^:\n]+)/m.exec(output)?.[1] });
      else if (isSpinning) resolve({ seeds: tried + 1, by: "infinite loop" });
      else if (crashed) resolve({ seeds: tried + 1, by: "process crash" });
      else resolve({ seeds: tried, by: undefined });
    });
  });
}

/** Locates each bug in the sources, and reports those that no longer match because the code has changed. */
function placesOf(mutants) {
  const paths = filesUnder("src").filter((path) => path.endsWith(".ts") && !path.startsWith("src/gen/"));
  const sources = new Map(paths.map((path) => [path, read(path)]));
  const places = new Map();
  for (const mutant of mutants) {
    try {
      places.set(mutant, patch(sources, mutant));
    } catch (error) {
      console.error(`${mutant.name}: ${error.message}; update it in test/programs/simulation`);
    }
  }
  return places;
}

async function huntAll(mutants, limits) {
  const places = placesOf(mutants);
  let found = 0;
  console.log("| known bug | theme | seeds | found by |\n| --- | --- | ---: | --- |");
  for (const [{ name, theme }, place] of places) {
    const { seeds, by } = await withBundle(place, (url) => hunt(url, theme, limits));
    if (by !== undefined) found += 1;
    console.log(`| ${name} | ${theme ?? ""} | ${seeds} | ${by ?? "not found yet"} |`);
  }
  console.log(`${found} of ${mutants.length} known bugs were found`);
  return found === mutants.length ? 0 : 1;
}

/** Removes a flag and its number from the arguments, and returns the number. */
function takeNumber(word, otherwise) {
  const at = args.indexOf(word);
  return at < 0 ? otherwise : Number(args.splice(at, 2)[1]);
}

process.exitCode = await withBundle(undefined, async (url) => {
  const { main, MUTANTS } = await import(url);
  if (!args.includes("--mutants")) return main(args);
  const limits = {
    seeds: takeNumber("--seeds", MUTANT_SEEDS),
    minutes: takeNumber("--minutes", MUTANT_MINUTES),
  };
  const name = args[args.indexOf("--mutants") + 1];
  const chosen = MUTANTS.filter((mutant) => name === undefined || mutant.name.includes(name));
  if (chosen.length > 0) return huntAll(chosen, limits);
  console.error(`no known bug matches ${name}; omit the name to run all of them`);
  return 2;
});
