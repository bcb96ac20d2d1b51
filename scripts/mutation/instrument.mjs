// Inserts all mutants of a part into its code at once, each behind a switch. The mutants are Stryker's, plus statement deletions.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Instrumenter } from "@stryker-mutator/instrumenter";
import { braceStatements, statementLeftOut } from "./statements.mjs";

const SILENT = { isDebugEnabled: () => false, debug() {}, info() {}, warn: console.warn };
/**
 * Excludes error messages (tests check the class and the code, which has no spaces), logging, and the default case of an
 * exhaustive switch, which the compiler has proved unreachable.
 */
const IGNORER = {
  shouldIgnore(path) {
    if (isText(path) && path.findParent(raises) !== null) return "error message";
    if (logs(path)) return "log message";
    if (isUnreachable(path)) return "unreachable code";
    return undefined;
  },
};
const TOP_LEVEL = /^(?:export )?(?:async )?(?:function|const|let|(class)) (\w+)/;
const MEMBER = /^ {2}(?:(?:static|async|readonly|get|set) )*(#?\w+)\b/;

/**
 * @param root the project root
 * @param files all files of the part, relative to the root
 * @param mutated the files to mutate
 */
export async function instrument(root, files, mutated) {
  const unbraced = files.map((name) => ({
    name,
    mutate: mutated.has(name),
    content: readFileSync(join(root, name), "utf8"),
  }));
  const sources = await braceStatements(SILENT, unbraced);
  const options = { plugins: null, excludedMutations: [], ignorers: [IGNORER], noHeader: false };
  const instrumented = await new Instrumenter(SILENT).instrument(sources, options);
  const originals = new Map(sources.map(({ name, content }) => [name, content.split("\n")]));
  return {
    contents: new Map(instrumented.files.map(({ name, content }) => [name, content])),
    mutants: instrumented.mutants
      .filter(({ status }) => status !== "Ignored")
      .map(({ id, fileName, mutatorName, replacement, location: { start, end } }) => ({
        id,
        file: fileName,
        within: enclosing(originals.get(fileName), start.line),
        line: start.line + 1,
        column: start.column + 1,
        ...statementLeftOut({
          mutatorName,
          original: textBetween(originals.get(fileName), start, end),
          replacement,
        }),
      })),
  };
}

function isText(path) {
  if (path.isArrowFunctionExpression()) return isText(path.get("body"));
  return (
    path.isTemplateLiteral() ||
    path.isBinaryExpression({ operator: "+" }) ||
    (path.isStringLiteral() && path.node.value.includes(" "))
  );
}

/** Whether the node throws or creates an error, or calls `invariant`. */
function raises(path) {
  if (path.isNewExpression()) return /Error$/.test(path.node.callee.name ?? "");
  return path.isThrowStatement() || (path.isCallExpression() && path.node.callee.name === "invariant");
}

/** Whether the node is a logger call, or a block that contains only logger calls. */
function logs(path) {
  if (path.isBlockStatement()) return path.node.body.length > 0 && path.get("body").every(logs);
  if (path.isExpressionStatement()) return logs(path.get("expression"));
  const object = path.isCallExpression() ? path.node.callee.object : undefined;
  return (object?.name ?? object?.property?.name) === "logger";
}

function isUnreachable(path) {
  if (!path.isSwitchCase() || path.node.test !== null) return false;
  const [only] = path.node.consequent;
  const call = only?.type === "ReturnStatement" ? only.argument : only?.expression;
  return call?.type === "CallExpression" && call.callee.name === "assertNever";
}

/** Returns the name of the function, method or constant that contains a line. Relies on the formatting to find where they begin. */
function enclosing(lines, line) {
  let member = "";
  for (let at = line; at >= 0; at--) {
    const [, isClass, name] = TOP_LEVEL.exec(lines[at]) ?? [];
    if (name !== undefined) return isClass !== undefined && member !== "" ? member : name;
    if (member === "") member = MEMBER.exec(lines[at])?.[1] ?? "";
  }
  return "";
}

function textBetween(lines, start, end) {
  if (start.line === end.line) return lines[start.line].slice(start.column, end.column);
  return [
    lines[start.line].slice(start.column),
    ...lines.slice(start.line + 1, end.line),
    lines[end.line].slice(0, end.column),
  ].join("\n");
}
