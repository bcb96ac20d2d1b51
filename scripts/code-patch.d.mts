// Types of code-patch.mjs, for the tests that plant mistakes.

export function patch(
  sources: ReadonlyMap<string, string>,
  change: { readonly find: string; readonly replace: string },
): { path: string; contents: string };
