// Types of ensure-built.mjs, for test/global-setup.ts.

export function ensureBuilt(): Promise<{ built: boolean; message: string }>;
export function isFresh(): boolean;
