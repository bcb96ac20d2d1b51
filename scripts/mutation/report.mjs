// Formats the results of mutation testing.

import { inOneLine } from "./explanations.mjs";

const MAX_SHOWN = 160;

/** Whether all tests pass with this mutant. */
export function isUnnoticed({ status }) {
  return status === "survived" || status === "not covered";
}

/** Renders a mutant in two lines: its location and its change. */
export function renderMutant({ file, within, line, column, mutator, status, original, replacement, tests }) {
  const shown = (text) => inOneLine(text).slice(0, MAX_SHOWN);
  return [
    `${file}:${line}:${column} ${within} ${status} (${mutator}, ${tests} tests)`,
    `  ${shown(original)}  →  ${shown(replacement)}`,
  ].join("\n");
}

/** Renders a Markdown table with a row for each folder and a total, followed by the explanations that no longer match a survivor. */
export function renderSummary(results, explanations) {
  const groups = new Map();
  for (const result of results) {
    const folder = result.file.slice(0, result.file.lastIndexOf("/"));
    groups.set(folder, [...(groups.get(folder) ?? []), result]);
  }
  const rows = [...groups].sort(([a], [b]) => (a < b ? -1 : 1));
  const table = [
    "| folder | mutants | noticed | explained | score |",
    "| --- | ---: | ---: | ---: | ---: |",
    ...rows.map(([folder, group]) => row(`\`${folder}\``, group, explanations)),
    row("all", results, explanations),
  ];
  const unused = unusedExplanations(results, explanations).map(
    ({ file, within, original, replacement }) => `${file} ${within}: ${original}  →  ${replacement}`,
  );
  if (unused.length > 0)
    table.push("", `explanations that match no surviving mutant (${unused.length}):`, ...unused);
  return table.join("\n");
}

/** Returns the share of mutants that tests detected. */
export function score(results) {
  return 1 - results.filter(isUnnoticed).length / results.length;
}

/** Returns the survivors that have no explanation. */
export function unexplained(results, explanations) {
  return results.filter(isUnnoticed).filter((result) => !isExplained(result, explanations));
}

function isExplained(result, explanations) {
  return explanations.some(({ matches }) => matches(result));
}

function unusedExplanations(results, explanations) {
  const files = new Set(results.map(({ file }) => file));
  const survivors = results.filter(isUnnoticed);
  return explanations.filter(({ file, matches }) => files.has(file) && !survivors.some(matches));
}

function row(name, results, explanations) {
  const survivors = results.filter(isUnnoticed);
  const noticed = results.length - survivors.length;
  const explained = survivors.filter((result) => isExplained(result, explanations)).length;
  const share = results.length === 0 ? "–" : `${(100 * score(results)).toFixed(1)} %`;
  return `| ${[name, results.length, noticed, explained, share].join(" | ")} |`;
}
