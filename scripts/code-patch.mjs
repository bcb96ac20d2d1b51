// Patches code by its structure, regardless of its file, formatting and variable names.

const TOKEN = /"(?:[^"\\]|\\.)*"|\/\/.*|#?[A-Za-z_$][\w$]*|\d[\w.]*|\s+|[^\s\w]/g;
const NAME = /^[a-z_$][\w$]*$/;
const KEYWORDS = new Set(
  (
    "async await break case catch const continue default delete do else false finally for function if in instanceof " +
    "let new null of return static super switch this throw true try typeof undefined void while yield"
  ).split(" "),
);

/** @returns {{ text: string, isVariable: boolean }[]} the tokens of the code, without whitespace */
function tokensOf(code) {
  const texts = (code.match(TOKEN) ?? []).filter((text) => text.trim() !== "");
  return texts.map((text, at) => {
    const [before, after] = [texts[at - 1], texts[at + 1]];
    // Fields, functions and keys must match by name. Renaming them is rare, and changes many places anyway.
    const isVariable =
      NAME.test(text) && !KEYWORDS.has(text) && before !== "." && after !== "(" && after !== ":";
    return { text, isVariable };
  });
}

/** @param {string} find */
function patternOf(find) {
  const groups = new Map();
  let source = "";
  let previous = "";
  for (const { text, isVariable } of tokensOf(find)) {
    if (previous !== "") source += /\w$/.test(previous) && /^\w/.test(text) ? "\\s+" : "\\s*";
    // The formatter adds a trailing comma when it breaks a list into lines.
    if (/^[)\]}]$/.test(text)) source += ",?\\s*";
    if (!isVariable) source += /^\w/.test(text) ? `\\b${escaped(text)}` : escaped(text);
    else if (groups.has(text)) source += `\\k<${groups.get(text)}>\\b`;
    else {
      groups.set(text, `v${groups.size}`);
      source += `(?<![\\w$.#])(?<${groups.get(text)}>[a-z_$][\\w$]*)\\b`;
    }
    if (/\w$/.test(text)) source += "\\b";
    previous = text;
  }
  return { pattern: new RegExp(source, "g"), groups };
}

function escaped(text) {
  return text.replaceAll(/[\\^$.*+?()[\]{}|/]/g, String.raw`\$&`);
}

/**
 * Replaces the only match of `find` with `replace`. Variables that appear in both take the names that they have in the matched
 * code.
 * @param {ReadonlyMap<string, string>} sources file contents by path
 * @param {{ find: string, replace: string }} change
 * @returns {{ path: string, contents: string }}
 */
export function patch(sources, { find, replace }) {
  const { pattern, groups } = patternOf(find);
  const places = [...sources].flatMap(([path, text]) =>
    [...text.matchAll(pattern)].map((match) => ({ path, text, match })),
  );
  const [place, ...others] = places;
  if (place === undefined || others.length > 0) {
    const where = places.map(({ path }) => path).join(", ");
    throw new Error(`${place === undefined ? "no code matches" : `${where} all match`} ${find}`);
  }
  const { path, text, match } = place;
  const names = new Map([...groups].map(([name, group]) => [name, match.groups?.[group] ?? name]));
  const declared = new Set([...replace.matchAll(/\bconst \{? ?([\w$]+)/g)].map(([, name]) => name));
  const unknown = tokensOf(replace).filter(
    ({ text, isVariable }) => isVariable && !names.has(text) && !declared.has(text),
  );
  if (unknown.length > 0) throw new Error(`unknown variable ${unknown[0]?.text} in ${replace}`);
  const put = replace.replaceAll(TOKEN, (token, at) => {
    const isField = replace[at - 1] === "." || /^\s*[(:]/.test(replace.slice(at + token.length));
    return isField ? token : (names.get(token) ?? token);
  });
  const end = match.index + match[0].length;
  return { path, contents: text.slice(0, match.index) + put + text.slice(end) };
}
