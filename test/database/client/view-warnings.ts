// Collects the warnings of views in a test that causes outages. Any other warning still fails the test.

import { onTestFinished, vi } from "vitest";

export function collectViewWarnings(): string[] {
  const warnings: string[] = [];
  const { emitWarning } = process;
  const spy = vi.spyOn(process, "emitWarning").mockImplementation((warning, ...rest) => {
    if (String(warning).startsWith("view ")) warnings.push(String(warning));
    else emitWarning(warning, ...rest);
  });
  onTestFinished(() => spy.mockRestore());
  return warnings;
}
