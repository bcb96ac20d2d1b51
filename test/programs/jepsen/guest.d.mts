export const POOL_THREADS: number;

/** Makes this process look names up in the file. Returns a function that undoes that. */
export function fakeLookups(namesFile: string): () => void;
