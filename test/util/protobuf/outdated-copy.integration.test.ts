// A node corrects a program's own protobuf-es, if that decodes strings differently from the node's.

import { mkdirSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { correctOutdatedProtobuf } from "../../../src/util/protobuf/outdated-copy.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const COPY = "node_modules/@bufbuild/protobuf";
const BUILDS = [`${COPY}/dist/cjs/wire/index.js`, `${COPY}/dist/esm/wire/index.js`];
const OUTDATED = `
  let encoding = { decodeUtf8: (bytes) => new TextDecoder().decode(bytes) };
  exports.getTextEncoding = () => encoding;`;

/** Returns the main script of a new program. */
function programWith(wire: string | undefined): string {
  const project = temporaryFolder();
  const files: Record<string, string> = { "main.js": "" };
  if (wire !== undefined) {
    files[`${COPY}/package.json`] = JSON.stringify({ exports: { "./wire": "./dist/cjs/wire/index.js" } });
    for (const build of BUILDS) files[build] = wire;
  }
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(project, name)), { recursive: true });
    writeFileSync(join(project, name), text);
  }
  return join(project, "main.js");
}

test.each(BUILDS)("the outdated build %s keeps a leading U+FEFF once it is corrected", (build) => {
  const program = programWith(`${OUTDATED} exports.configureTextEncoding = (next) => (encoding = next);`);
  correctOutdatedProtobuf(program);
  const encoding = createRequire(program)(`./${build}`).getTextEncoding();
  expect(encoding.decodeUtf8(Buffer.from("\ufeffadmin"))).toBe("\ufeffadmin");
});

test("a copy that cannot be corrected is refused at every start", () => {
  const program = programWith(OUTDATED);
  for (let node = 0; node < 2; node += 1)
    expect(() => correctOutdatedProtobuf(program)).toThrow("raise it to 2.17");
});

test("a program without a copy of its own is accepted", () => {
  expect(() => correctOutdatedProtobuf(programWith(undefined))).not.toThrow();
});
