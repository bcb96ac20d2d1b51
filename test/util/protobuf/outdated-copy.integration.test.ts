// A node reports a program whose own protobuf-es decodes strings differently from the node's.

import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { warnOfOutdatedProtobuf } from "../../../src/util/protobuf/outdated-copy.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const wireWith = (ignoreBOM: boolean): string =>
  `exports.getTextEncoding = () => ({ decodeUtf8: (bytes) => new TextDecoder("utf-8", { ignoreBOM: ${ignoreBOM} }).decode(bytes) });`;

test.for<[string, number, string | undefined]>([
  ["a copy that drops byte order marks", 1, wireWith(false)],
  ["a copy that keeps them", 0, wireWith(true)],
  ["no copy", 0, undefined],
])("a program with %s gets %i warnings for all its nodes", ([, warnings, wire]) => {
  const project = temporaryFolder();
  const program = join(project, "main.js");
  writeFileSync(program, "");
  if (wire !== undefined) {
    const copy = join(project, "node_modules", "@bufbuild", "protobuf");
    mkdirSync(copy, { recursive: true });
    writeFileSync(join(copy, "wire.js"), wire);
  }
  const logger = { debug() {}, info() {}, warn: vi.fn(), error() {} };
  for (let node = 0; node < 2; node += 1) warnOfOutdatedProtobuf(logger, program);
  expect(logger.warn).toHaveBeenCalledTimes(warnings);
});
