// Adapts TypeDoc's output to this package: it arranges the names by entry point, shows how to import each, and links the names and
// guides that comments mention.

import { Comment, CommentTag, Converter, makeRecursiveVisitor, ReflectionKind } from "typedoc";
import { MarkdownPageEvent } from "typedoc-plugin-markdown";

/** Divides the large entry points by the folder that declares a name. The first topic that matches counts. */
const TOPICS = {
  "raft-node/runtime": {
    node: /^dist\/(raft\/runtime|gen\/records|util)\//,
    storage: /^dist\/raft\/storage\//,
    transport: /./,
  },
  "raft-node/advanced": {
    "state machines": /^dist\/machine\//,
    embedding: /^dist\/server\/(?!services)/,
    store: /^dist\/store\//,
    "backups and operations": /^dist\/admin\//,
    services: /./,
  },
};
const NOT_EXPORTED = "Types that are not exported";

/** The sections of the index, in order. */
export const CATEGORIES = [
  "raft-node",
  "raft-node/core",
  ...sectionsOf("raft-node/runtime"),
  "raft-node/client",
  "raft-node/testing",
  ...sectionsOf("raft-node/advanced"),
  NOT_EXPORTED,
];

/**
 * @param {import("typedoc").Application} app
 * @param {Map<string, string[]>} specifiers the entry points that offer each name
 * @returns {Map<import("typedoc").Reflection, string[]>} the same by page, once the conversion has run
 */
export function tailor(app, specifiers) {
  const exported = new Map();
  const on = (event, priority, listener) =>
    app.converter.on(event, ({ project }) => listener(project), priority);
  // Between these two listeners, the plugin adds the types that are not exported. Some share their name with an export.
  on(Converter.EVENT_RESOLVE_BEGIN, Infinity, (project) => {
    for (const page of project.children) exported.set(page, specifiers.get(page.name));
  });
  on(Converter.EVENT_RESOLVE_BEGIN, -Infinity, (project) => arrange(project, exported));
  on(Converter.EVENT_RESOLVE_END, -Infinity, (project) => tidyComments(project, exported));
  app.renderer.on(MarkdownPageEvent.END, (page) => {
    page.contents = page.contents
      .replace(/\bdocs\/([\w/-]+)\.md\b/g, "[$&](/docs/$1.md)")
      // The generated code renames protobuf's `Message`, because Raft has one too.
      .replaceAll("`Message$1`", "`protobuf.Message`")
      // The signatures and the lists of members already say this.
      .replace(/^#+ Type Parameters\n\n(.+\n)+/gm, "")
      .replace(/^#+ Returns\n\n`[^`\n]+`\n(?=\n[#*]|$(?!\n))/gm, "")
      .replace(/^> (`readonly` )?(`optional` )?/gm, "> ")
      .replace(/^#+ Get Signature\n\n/gm, "");
    if (page.model.isProject()) return;
    page.contents = page.contents.replace(
      /.*\n/,
      () => `# ${page.model.name}\n\n${introductionOf(page.model, exported)}\n`,
    );
  });
  return exported;
}

/** Removes the pages that users have no need for, and sorts the other pages into categories. */
function arrange(project, exported) {
  const needed = new Set(exported.keys());
  // The loop also visits the pages that it adds. It ends at classes that are not exported, which lead into the implementation.
  for (const page of needed) {
    const isEnd = isService(page) || (page.kindOf(ReflectionKind.Class) && !exported.has(page));
    if (!isEnd) visitReferences(page, (target) => needed.add(target));
  }
  for (const page of project.children.filter((child) => !needed.has(child))) project.removeReflection(page);
  for (const page of project.children) {
    const commented = page.signatures?.[0] ?? page;
    commented.comment ??= new Comment();
    const tagOf = (text) => new CommentTag("@category", [{ kind: "text", text }]);
    commented.comment.blockTags.push(...categoriesOf(page, exported).map(tagOf));
  }
}

function isService(page) {
  return page.type?.name === "GenService";
}

function visitReferences(reflection, visit) {
  const visitor = makeRecursiveVisitor({
    reference: (type) => type.reflection && visit(type.reflection),
    reflection: (type) => visitReferences(type.declaration, visit),
  });
  for (const type of [reflection.type, ...(reflection.extendedTypes ?? [])]) type?.visit(visitor);
  reflection.traverse((child) => visitReferences(child, visit));
}

function categoriesOf(page, exported) {
  const { packagePath } = page.project.getSymbolIdFromReflection(page);
  return (exported.get(page) ?? [NOT_EXPORTED]).map((specifier) => {
    const [topic] =
      Object.entries(TOPICS[specifier] ?? {}).find(([, folders]) => folders.test(packagePath)) ?? [];
    return topic === undefined ? specifier : `${specifier}: ${topic}`;
  });
}

function sectionsOf(specifier) {
  return Object.keys(TOPICS[specifier]).map((topic) => `${specifier}: ${topic}`);
}

function tidyComments(project, exported) {
  const pages = new Map([...exported.keys()].map((page) => [`\`${page.name}\``, page]));
  const linked = (part) => {
    const target = pages.get(part.text);
    return target === undefined ? part : { kind: "inline-tag", tag: "@linkcode", text: target.name, target };
  };
  for (const reflection of Object.values(project.reflections)) {
    // Users need to know that an option exists, not which interface declares it.
    reflection.inheritedFrom = undefined;
    reflection.overwrites = undefined;
    reflection.implementationOf = undefined;
    if (reflection.extendedTypes?.every(hasListedMembers)) reflection.typeHierarchy = undefined;
    const { comment } = reflection;
    if (comment === undefined) continue;
    // A getter that implements a property would repeat its comment here.
    if (reflection.kindOf(ReflectionKind.GetSignature)) comment.removeTags("@returns");
    comment.summary = comment.summary.map(linked);
    // Several errors become one list, instead of a heading each.
    const errors = comment.getTags("@throws");
    if (errors.length < 2) continue;
    comment.removeTags("@throws");
    const list = errors.flatMap(({ content }) => [{ kind: "text", text: "\n- " }, ...content]);
    comment.blockTags.push(new CommentTag("@throws", list));
  }
}

/** Whether the page of a derived type lists the members of this one. Those of other packages are left out. */
function hasListedMembers(type) {
  return type.reflection?.kindOf(ReflectionKind.Interface) || ["Omit", "Pick"].includes(type.name);
}

function introductionOf(page, exported) {
  const [specifier, ...others] = exported.get(page) ?? [];
  if (specifier === undefined)
    return "No entry point exports this name. It is here because other signatures use it.";
  const keyword = page.kindOf(ReflectionKind.Interface | ReflectionKind.TypeAlias) ? "import type" : "import";
  const remark = others.map((other) => ` // or from "${other}"`).join("");
  const statement = `\`\`\`ts\n${keyword} { ${page.name} } from "${specifier}";${remark}\n\`\`\``;
  const guide =
    "[Services](/docs/reference/services.md) explains its methods, and names the file with their messages.";
  const ownLoop =
    " [Drive it yourself](/docs/library/ready-loop.md) shows how to serve and call `SendRaftMessage`.";
  if (!isService(page)) return statement;
  return `${statement}\n\n${guide}${page.name === "PlacementCenterService" ? ownLoop : ""}`;
}
