// A real process with a low limit logs when it runs out of file descriptors and when it has enough again.

import { spawnSync } from "node:child_process";
import { expect, test } from "vitest";

const SCRIPT = `
  import { closeSync, openSync } from "node:fs";
  import { OpenFiles } from "${new URL("../../../dist/server/monitoring/open-files.js", import.meta.url).href}";
  const logged = [];
  const logAt = (level) => (_, message) => logged.push(level + ": " + message);
  const files = new OpenFiles({ every: () => () => {} }, { info: logAt("info"), error: logAt("error") });
  await files.check();
  const before = files.view;
  const opened = [];
  // Node.js may still be closing a file of its own, so each check follows a new attempt to use up all descriptors.
  for (let round = 0; round < 5; round += 1) {
    try {
      for (;;) opened.push(openSync("/dev/null"));
    } catch {}
    await files.check();
  }
  const full = files.view;
  for (const file of opened) closeSync(file);
  await files.check();
  console.log(JSON.stringify({ before, full, after: files.view, logged }));
`;

test.skipIf(process.platform !== "linux")(
  "logs when file descriptors run out and when they are available again",
  () => {
    const limited = [
      "-c",
      'ulimit -n 100 && exec "$0" --input-type=module --eval "$1"',
      process.execPath,
      SCRIPT,
    ];
    const { stdout, stderr } = spawnSync("/bin/sh", limited, { encoding: "utf8" });
    expect(stderr).toBe("");
    const { before, full, after, logged } = JSON.parse(stdout);
    expect(before.open).toBeGreaterThan(0);
    expect(before.max).toBe(100);
    expect(full).toEqual({ open: 100, max: 100 });
    // Node.js opens and closes some of its own.
    expect(after.open).toBeLessThan(50);
    expect(logged).toEqual([
      expect.stringMatching(/^error: file descriptors are running out/),
      "info: there are enough file descriptors again",
    ]);
  },
);
