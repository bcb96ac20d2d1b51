// Settings, token and certificate files are read in the encodings that editors use.

import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, describe, expect, test } from "vitest";
import { gatherSettings } from "../../../src/cli/config/configuration.js";
import { decodeText, readPemSync, readTextFile } from "../../../src/server/files/text-file.js";
import { createToken, parseTokens, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { words } from "../../support/words.js";

const folder = temporaryFolder(afterAll);

const utf16 = (text: string) => Buffer.from(`\uFEFF${text}`, "utf16le");
/** The encodings in which editors save text. */
const ENCODINGS: readonly (readonly [string, (text: string) => Buffer])[] = [
  ["UTF-8", (text) => Buffer.from(text)],
  ["UTF-8 with a byte order mark", (text) => Buffer.from(`\uFEFF${text}`)],
  ["UTF-16, as PowerShell writes it", utf16],
  ["big-endian UTF-16", (text) => utf16(text).swap16()],
];

function save(name: string, bytes: Buffer | string): string {
  const path = join(folder, name);
  writeFileSync(path, bytes);
  return path;
}

describe.each(ENCODINGS)("%s", (_, encode) => {
  test("reads settings", () => {
    const path = save("node.toml", encode('id = 1\r\ndata = "Müller 🦀"\r\n'));
    expect(gatherSettings(path, {}, new Map()).get("data")?.text).toBe("Müller 🦀");
  });

  test("a tokens file keeps its encoding when an entry is added", async () => {
    const entries = `# für alle\n${tokenLines(createToken("older", ["admin"])).join("\n")}`;
    const path = save("tokens.toml", encode(entries));
    const { status } = await runInProcess(
      ...words`token new --name shop --role client --append-to ${path}
      --out ${join(mkdtempSync(join(folder, "out-")), "token")}`,
    );
    expect(status).toBe(0);
    const text = await readTextFile(path);
    expect(parseTokens(text, path).entries.map(({ name }) => name)).toEqual(["older", "shop"]);
    expect(readFileSync(path).subarray(0, 3)).toEqual(encode(entries).subarray(0, 3));
  });

  test("reads certificates", () => {
    const pem = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n";
    expect(readPemSync(save("ca.pem", encode(pem)))).toBe(pem);
  });
});

test("rejects settings in a legacy code page, with the line and the cause", () => {
  const path = save("node.toml", Buffer.from('id = 1\ndata = "schön"\n', "latin1"));
  const read = () => gatherSettings(path, {}, new Map());
  expect(read).toThrow(`${path}, line 2: the byte 0xF6 is not valid UTF-8`);
  expect(read).toThrow("save the file as UTF-8");
});

test("tolerates comments in a legacy code page", async () => {
  const lines = ["# Köln", String.raw`data = "a # \" b" # für 'alle'`, 'id = 1 # "é', ""];
  const path = save("node.toml", Buffer.from(lines.join("\n"), "latin1"));
  expect(gatherSettings(path, {}, new Map()).get("data")?.text).toBe('a # " b');
  const quoted = Buffer.from('data = "# schön"', "latin1");
  expect(() => decodeText(quoted, "node.toml", { isToml: true })).toThrow("line 1: the byte 0xF6");
  // A file that is not TOML, such as a password, has no comments.
  expect(() => decodeText(Buffer.from("#schön", "latin1"), "password")).toThrow("line 1: the byte 0xF6");
});

test("tolerates text in a legacy code page around a certificate", () => {
  const path = save("ca.pem", Buffer.from("# Raíz\n-----BEGIN CERTIFICATE-----\n", "latin1"));
  expect(readPemSync(path)).toContain("\n-----BEGIN CERTIFICATE-----\n");
});

test.each([
  ["a truncated UTF-8 character at the end", Buffer.from([0x61, 0x0a, 0xc3]), "line 2: the byte 0xC3"],
  ["UTF-16 without a byte order mark", Buffer.from("id = 1\n", "utf16le"), "line 1: it has a NUL"],
  [
    "half a UTF-16 code unit",
    utf16("id = 1").subarray(0, -1),
    "it begins like UTF-16 but is not valid UTF-16",
  ],
  [
    "half a UTF-16 surrogate pair",
    utf16("id = 1🦀").subarray(0, -2),
    "it begins like UTF-16 but is not valid UTF-16",
  ],
])("rejects %s", (_, bytes, message) => {
  expect(() => decodeText(bytes, "node.toml")).toThrow(message);
});
