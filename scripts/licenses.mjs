// Collects the notices that bundled code requires: package licenses and copyright headers.

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

/**
 * @param {string} root the project root
 * @param {string[]} files the bundle's inputs, as named in esbuild's `metafile.inputs`
 * @returns {string} the notices of all packages among them
 */
export function licenses(root, files) {
  const others = files.filter((file) => file.startsWith("node_modules/"));
  const folders = new Set(others.map((file) => /^node_modules\/(@[^/]+\/)?[^/]+/.exec(file)?.[0] ?? ""));
  const ofPackages = [...folders].map((folder) => {
    const { name, version, license } = JSON.parse(readFileSync(join(root, folder, "package.json"), "utf8"));
    const file = readdirSync(join(root, folder)).find((entry) => /^licen[cs]e/i.test(entry));
    const text = file === undefined ? "" : `\n\n${readFileSync(join(root, folder, file), "utf8").trim()}`;
    return `${name} ${version}: ${license}${text}`;
  });
  const ofFiles = others.flatMap((file) => {
    const [head = ""] = /^(\/\/.*\n)+/.exec(readFileSync(join(root, file), "utf8")) ?? [];
    return head.includes("Copyright") ? [head.replaceAll(/^\/\/ ?/gm, "").trim()] : [];
  });
  return `${[...ofPackages, ...new Set(ofFiles)].join("\n\n---\n\n")}\n`;
}
