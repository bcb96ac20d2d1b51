import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test, vi } from "vitest";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { ReplayMarker } from "../../../../src/server/group/poison/replay-marker.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

test("a replica that cannot note its entries warns once, and goes on", () => {
  const folder = join(temporaryFolder(), "group");
  const warn = vi.fn();
  const marker = new ReplayMarker(folder, { ...SILENT, warn });
  writeFileSync(folder, "");
  for (const index of [1n, 2n]) marker.begin({ first: index, last: index });
  expect(warn.mock.calls).toEqual([[expect.anything(), expect.stringContaining("could not be noted")]]);
});
