// Generates the sections of docs/reference/api.md from the built declarations: one for each name that the manual links to or a guide shows,
// and for the options and results of those functions. The site has TypeDoc's pages instead, but those are neither in the repository nor in the package.

import { join, posix } from "node:path";
import { root } from "./checkout.mjs";
import { ENTRY_POINTS, exportedNames } from "./exports.mjs";

export const API_PAGE = "docs/reference/api.md";

const NAME_LINK = /\[`([^`]+)`\]\(([^):#\s]*)(?:#([^)]*))?\)/g;
/** The types of a function's options, and that of its result. */
const OPTIONS_OR_RESULT = /\b[A-Z]\w+Options\b|(?<=\): (Promise<)?)[A-Z]\w+/g;
/** Shared members with fewer words than this are repeated, because a link would save the reader nothing. */
const MIN_SHARED_WORDS = 65;
const KINDS = { class: "Class", interface: "Interface", type: "Type", function: "Function", enum: "Enum" };

/** The pages that show how to use the package. */
const GUIDE = /^(README\.md|docs\/(library|database|store|operate)\/)/;
/** A newcomer must be able to use the library with these pages and the reference alone. */
const FIRST_GUIDES = ["state-machine", "services", "testing"].map((name) => `docs/library/${name}.md`);
/** Options of Connect that those guides mention. */
const FOREIGN_NAMES = ["compressMinBytes", "requestGate"];
const SNIPPET = /^```\w*\n.*?^```/gms;

/** A user implements or calls most members of these, and so needs every type that they name. */
const SHOWN_WITH_TYPES = [
  "EmbedOptions",
  "RaftGroup",
  "StateMachine",
  "StateMachineSnapshot",
  "StateContents",
  "DurableLog",
  "SnapshotStore",
  "PeerTransport",
];
/** The section of `RaftNode` lists these members first, in this order. */
const EVERYDAY_MEMBERS =
  `start initialize leaderKnown propose readIndex id isLeader leaderId leaderAddress membership addLearner promote
  removeNode transferLeadership status on fatal stop`.split(/\s+/);

/** Returns the exported names that a guide shows as code. */
export function guideNames(path, text) {
  if (!GUIDE.test(path)) return [];
  const code = [...text.matchAll(/```(?:js|ts)\n.*?```|`[^`\n]+`/gs)].join("\n");
  const exported = exportedNames();
  // A name without a capital letter, such as `table`, may be any word.
  return (code.match(/\b\w*[A-Z]\w*\b/g) ?? []).filter((name) => exported.has(name));
}

/**
 * The compiler checks the names in snippets, but not those in the text around them.
 * @param {ReadonlyMap<string, string>} pages the text of each page, by its path
 * @returns {string[]} a sentence for each name in the text of the first guides that neither the reference nor one of their snippets has
 */
export function unexplainedNames(pages) {
  const snippets = FIRST_GUIDES.flatMap((path) => pages.get(path).match(SNIPPET));
  const explaining = [
    pages.get(API_PAGE),
    pages.get("docs/reference/errors.md"),
    ...snippets,
    ...FOREIGN_NAMES,
  ];
  const known = new Set(explaining.join("\n").match(/\w+/g));
  return FIRST_GUIDES.flatMap((path) => {
    const spans = pages
      .get(path)
      .replace(SNIPPET, "")
      .match(/`[^`\n]+`/g);
    const names = new Set(spans.join(" ").match(/(?<!--)\b[a-z]+[A-Z]\w*/g));
    return [...names.difference(known)].map(
      (name) => `${path} uses \`${name}\`, which ${API_PAGE} lacks: link it, or the type that has it`,
    );
  });
}

/** Returns the links of a page that lead from a name to the API page. */
export function nameLinks(path, text) {
  return [...text.matchAll(NAME_LINK)]
    .filter(([, , file]) => (file === "" ? path : posix.join(posix.dirname(path), file)) === API_PAGE)
    .map(([link, name, file, anchor]) => ({ link, name, file, anchor }));
}

/**
 * A heading includes the kind of the name, because anchors ignore case: `testCluster` and `TestCluster` would share one.
 * @param {string[]} names those that the package does not export are left out
 * @returns {Promise<Map<string, { heading: string, text: string }>>} the section of each name, in alphabetical order
 */
export async function apiSections(names) {
  const exported = exportedNames();
  const program = await declarationsProgram();
  const checker = program.getTypeChecker();
  const sections = new Map();
  const wanted = new Set(names);
  // The loop also visits the names that it adds.
  for (const name of wanted) {
    const [specifier] = exported.get(name) ?? [];
    if (specifier === undefined) continue;
    const module = checker.getSymbolAtLocation(program.getSourceFile(declarationsOf(specifier)));
    const symbol = checker.getAliasedSymbol(checker.tryGetMemberInModuleExports(name, module));
    const section = sectionOf(name, specifier, symbol, checker);
    sections.set(name, section);
    if (section.heading.startsWith(KINDS.function))
      for (const declaration of symbol.declarations)
        for (const [type] of declaration.getText().matchAll(OPTIONS_OR_RESULT)) wanted.add(type);
    if (SHOWN_WITH_TYPES.includes(name))
      for (const { signature } of section.members)
        for (const [type] of signature.matchAll(/\b[A-Z]\w+/g)) wanted.add(type);
  }
  return withMemberLists([...sections].sort(([a], [b]) => a.localeCompare(b, "en")));
}

/** Completes each section's text. If another section describes many of the same members, it links there for those. */
function withMemberLists(sections) {
  const done = new Map();
  // Interfaces come first, so that a class links to those that it implements.
  const isClass = ([, { heading }]) => heading.startsWith(KINDS.class);
  for (const [name, { heading, parts, members }] of sections.toSorted((a, b) => isClass(a) - isClass(b))) {
    let own = members;
    const links = [];
    for (const [other, earlier] of done) {
      const shared = own.filter((member) => earlier.members.some((listed) => describes(listed, member)));
      if (itemsOf(shared).split(/\s+/).length < MIN_SHARED_WORDS) continue;
      own = own.filter((member) => !shared.includes(member));
      const names = new Set(shared.map((member) => `\`${member.name}\``));
      const anchor = earlier.heading.toLowerCase().replace(": ", "-");
      links.push(`It also has these members of [${other}](#${anchor}): ${[...names].join(", ")}.`);
    }
    const lists = name === "RaftNode" ? byUse(own) : [itemsOf(own)];
    const text = [...parts, ...lists, ...links].filter((part) => part !== "").join("\n\n");
    done.set(name, { heading, text, members: own });
  }
  return new Map(sections.map(([name]) => [name, done.get(name)]));
}

/** Whether a listed member says all about another one: they are equal, or the other inherits its comment. */
function describes(listed, member) {
  if (listed.item === member.item) return true;
  return member.inherited !== "" && listed.name === member.name && listed.description === member.inherited;
}

function itemsOf(members) {
  return members.map(({ item }) => item).join("\n");
}

function byUse(members) {
  const everyday = EVERYDAY_MEMBERS.map((name) => {
    const member = members.find((candidate) => candidate.name === name);
    if (member === undefined) throw new Error(`RaftNode has no member ${name}`);
    return member;
  });
  const advanced = members.filter((member) => !everyday.includes(member));
  return ["### Everyday members", itemsOf(everyday), "### Advanced members", itemsOf(advanced)];
}

function declarationsOf(specifier) {
  return join(root, "dist", `${ENTRY_POINTS[specifier]}.d.ts`);
}

/** TypeScript 7 has no compiler API, but API Extractor brings a compiler that does. */
async function declarationsProgram() {
  const { CompilerState, ExtractorConfig } = await import("@microsoft/api-extractor");
  const [main, ...others] = Object.keys(ENTRY_POINTS).map(declarationsOf);
  const compilerOptions = {
    module: "nodenext",
    lib: ["es2023", "esnext.disposable"],
    types: [],
    strict: true,
  };
  const config = ExtractorConfig.prepare({
    packageJsonFullPath: join(root, "package.json"),
    configObjectFullPath: undefined,
    configObject: {
      projectFolder: root,
      mainEntryPointFilePath: main,
      compiler: { overrideTsconfig: { compilerOptions, files: [main] } },
    },
  });
  return CompilerState.create(config, { additionalEntryPoints: others }).program;
}

function sectionOf(name, specifier, symbol, checker) {
  const [first] = symbol.declarations;
  const kind = KINDS[/^(?:export |declare |abstract )*(\w+) /.exec(first.getText())?.[1]] ?? "Constant";
  const heading = `${kind}: ${name}`;
  const members = membersOf(symbol, checker);
  // The list of members says all that the declaration of a type would.
  const hasList = (node) => node.members !== undefined || (kind === KINDS.type && members.length > 0);
  const declarations = symbol.declarations
    .filter((node) => !isHidden(node))
    .flatMap((node) => [hasList(node) ? "" : fenced(codeOf(node)), commentOf(node)]);
  const parts = [`## ${heading}`, `Import it from \`${specifier}\`.`, ...declarations];
  return { heading, parts, members };
}

/** Lists inherited members too, except those of other packages, such as `Error.stack`. */
function membersOf(symbol, checker) {
  const type = checker.getDeclaredTypeOfSymbol(symbol);
  const members = [
    ...(symbol.exports?.values() ?? []),
    symbol.members?.get("__constructor") ?? [],
    type.isUnion() ? [] : checker.getPropertiesOfType(type),
  ].flat();
  return members.flatMap((member) =>
    shownDeclarations(member).map((node) => {
      const signature = codeOf(node)
        .replace(/\/\*\*.*?\*\//gs, "")
        .replace(/\s+/g, " ");
      const description = descriptionOf(member, checker);
      const inherited = commentOf(node) === "" ? description : "";
      const comment = inherited || commentOf(node);
      const short = shortened(signature);
      const code = short.includes("`") ? `\`\` ${short} \`\`` : `\`${short}\``;
      const item = `- ${code}${comment && `\\\n${comment}`}`.replace(/\n(?=.)/g, "\n  ");
      return { name: member.name, signature, description, inherited, item };
    }),
  );
}

/** Leaves out what only the compiler needs: `readonly` on fields, and the types that refuse an option that is set to undefined. */
function shortened(signature) {
  return signature
    .replace(/(?<=^|[{;] )readonly |;$|;(?= \})/g, "")
    .replace(/^(\w+\?: .*) \| undefined$/, "$1")
    .replace(/, Bound extends LoneBound = LoneBound| & Prefixed<Bound>/g, "")
    .replace(/<Given extends Having<"\w+">>| & Defined<"\w+", Given>/g, "");
}

/** A member that depends on a conditional type has a declaration in each branch. Only the documented ones are meant for readers. */
function shownDeclarations(member) {
  const all = [...new Set(member.declarations)].filter(isPublic);
  const documented = all.filter((node) => commentOf(node) !== "" || node.parameters !== undefined);
  return documented.length > 0 ? documented : all;
}

function isPublic(node) {
  const isOurs = !posix.relative(root, node.getSourceFile().fileName).includes("node_modules/");
  return isOurs && !/^(#|private |protected )/.test(node.getText()) && !isHidden(node);
}

/** `@hidden` marks what must stay in the declarations, but is of no use to a reader. */
function isHidden(node) {
  return commentOf(node).includes("@hidden");
}

function codeOf(node) {
  return node
    .getText()
    .replace(/^(export |declare )+/, "")
    .replace(/^ *\*\n *\* @generated .*\n/gm, "");
}

function fenced(code) {
  return `\`\`\`ts\n${code.trim()}\n\`\`\``;
}

/** Returns the text of a member's comment without its tags. A member without a comment has that of its interface. */
function descriptionOf(member, checker) {
  return member
    .getDocumentationComment(checker)
    .map(({ text }) => text)
    .join("");
}

/** Returns a declaration's doc comment as Markdown. */
function commentOf(node) {
  const [comment = ""] =
    /\/\*\*(?:(?!\*\/).)*\*\/(?=\s*$)/s.exec(node.getFullText().slice(0, node.getLeadingTriviaWidth())) ?? [];
  return comment
    .replace(/^\/\*\*|\*\/$|^ *\*(?!\/) ?/gm, "")
    .replace(
      /\s*@example\s(.*?)(?=\n@|$)/gs,
      (_, code) => `\n\n${code.includes("```") ? code.trim() : fenced(code)}`,
    )
    .replace(/\{@link\s+(.+?)\}/g, "`$1`")
    .replace(/\s*@param (\w+) /g, "\n\n`$1`: ")
    .replace(/\s*@returns /g, "\n\nReturns ")
    .replace(/\s*@throws /g, "\n\nThrows ")
    .replace(/\s*@(generated|interface)\b.*/g, "")
    .replace(/\bdocs\/([\w/-]+\.md)\b/g, "[$1](../$1)")
    .trim();
}
