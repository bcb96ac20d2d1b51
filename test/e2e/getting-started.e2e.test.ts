// Runs the secure cluster section of docs/store/getting-started.md in one shell, from the clone to calls with tokens over TLS. The
// ports are replaced with free ones, and `npm` is stubbed because dist/ is already built.

import { mkdirSync, statSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { PROJECT_ROOT, readText } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { binFolder, blocksOf, commandsOf, freeDecade, runScript } from "./script.js";

const DOCUMENT = readText("docs/store/getting-started.md");
/** Identifies the section: no other one starts nodes by hand on addresses with this prefix. */
const PEERS = "127.0.0.1:720";

test("the guide's commands start three nodes with TLS and tokens", async () => {
  const folder = temporaryFolder();
  const clone = join(folder, "clone");
  mkdirSync(clone);
  for (const name of ["dist", "package.json"]) symlinkSync(join(PROJECT_ROOT, name), join(clone, name));
  const all = blocksOf(DOCUMENT);
  const secure = all.find(({ commands }) => commands.includes(PEERS))?.section;
  const [setUp, ...steps] = all.filter(({ section }) => section === secure).map(({ commands }) => commands);
  const stop = steps.pop();
  const [ports, httpPorts] = [await freeDecade(), await freeDecade()];
  const script = [
    setUp,
    commandsOf("docs/operate/security.md"),
    ...steps,
    commandsOf("docs/store/getting-started.md", "Configuration"),
    stop,
  ]
    .join("\n")
    .replaceAll(PEERS, `127.0.0.1:${ports}`)
    .replaceAll("127.0.0.1:820", `127.0.0.1:${httpPorts}`);
  const { status, output } = await runScript(script, {
    cwd: clone,
    path: binFolder(folder, { npm: 'echo "npm $@"' }),
    timeoutMs: 200_000,
  });
  expect(status, output.slice(-8_000)).toBe(0);
  expect(output).not.toContain("pct_");
  expect(output).toMatch(/has the role client, and \S+ needs .*admin/);
  expect(output).toContain('"code":"unauthenticated"');
  // Anyone who can read a token can use it.
  expect(statSync(join(clone, "secure", "worker.token")).mode & 0o777).toBe(0o600);
});
