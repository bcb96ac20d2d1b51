// Inserts a probe into every function and branch of a TypeScript file. V8's own coverage is too slow to read after each input.

import { parseSync, type Span, Visitor } from "oxc-parser";

/** The function that each probe calls with its number. */
export const PROBE = "__probe";

/**
 * Returns the source with its probes.
 * @param register returns the number of a new probe in this line
 */
export function withProbes(path: string, source: string, register: (line: number) => number): string {
  const insertions: { readonly at: number; readonly order: number; readonly text: string }[] = [];
  const probe = (at: number): string => `${PROBE}(${register(source.slice(0, at).split("\n").length)})`;
  const wrap = ({ start, end }: Span, before: string, after: string): void => {
    // The visitor meets outer nodes first. Their text opens before that of inner ones, and closes after it.
    const order = insertions.length + 1;
    insertions.push({ at: start, order, text: before }, { at: end, order: -order, text: after });
  };
  const statement = (node: Span): void => wrap(node, `{${probe(node.start)};`, "}");
  const expression = (node: Span): void => wrap(node, `(${probe(node.start)},`, ")");
  const block = ({ start, end }: Span): void =>
    wrap({ start: start + 1, end: end - 1 }, `${probe(start)};`, "");
  const loop = ({ body }: { readonly body: Span }): void => statement(body);
  const method = ({ body }: { readonly body: Span | null }): void => {
    if (body !== null) block(body);
  };
  new Visitor({
    FunctionDeclaration: method,
    FunctionExpression: method,
    ArrowFunctionExpression: ({ body }) => (body.type === "BlockStatement" ? block(body) : expression(body)),
    IfStatement: (node) => {
      if (node.alternate === null) wrap(node, "", ` else ${probe(node.start)};`);
      else statement(node.alternate);
      statement(node.consequent);
    },
    ConditionalExpression: ({ consequent, alternate }) => {
      expression(consequent);
      expression(alternate);
    },
    // The defaults after `??` mostly satisfy the type checker, and cannot be reached.
    LogicalExpression: ({ operator, right }) => {
      if (operator !== "??") expression(right);
    },
    SwitchCase: ({ consequent: [first] }) => {
      if (first !== undefined) wrap(first, `${probe(first.start)};`, "");
    },
    CatchClause: ({ body }) => block(body),
    ForStatement: loop,
    ForOfStatement: loop,
    WhileStatement: loop,
  }).visit(parseSync(path, source).program);

  let result = "";
  let copied = 0;
  for (const { at, text } of insertions.sort((one, other) => one.at - other.at || one.order - other.order)) {
    result += source.slice(copied, at) + text;
    copied = at;
  }
  return result + source.slice(copied);
}
