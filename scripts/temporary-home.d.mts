// Types of temporary-home.mjs, for test/temporary-home.ts.

export function useTemporaryHome(): () => void;
