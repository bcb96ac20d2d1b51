// Runs every transcript of this folder, and compares the output with the file. With REWRITE=1 (`npm run scenarios --
// --rewrite`), it updates the files instead. Review the diff, and commit only changes that you can explain.

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { isDesktopFile } from "../../../src/util/desktop-files.js";
import { transcribe } from "../../../src/web/playground/story/transcript.js";

const FOLDER = import.meta.dirname;
const REWRITE = process.env["REWRITE"] === "1";

const transcripts = readdirSync(FOLDER).filter((name) => name.endsWith(".txt") && !isDesktopFile(name));

test.each(transcripts)("%s matches its recorded output", (name) => {
  const path = join(FOLDER, name);
  const written = readFileSync(path, "utf8");
  const played = transcribe(written, name);
  if (REWRITE) writeFileSync(path, played);
  else expect(played).toBe(written);
});
