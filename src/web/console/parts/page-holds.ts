// Records what would be lost if the page continued on another node: a draft, a dialog or a warning.

import { useEffect } from "preact/hooks";

export interface Hold {
  /** A noun phrase, such as "an open dialog". */
  readonly what: string;
  /** Where the user finds it, if it may be out of sight. */
  readonly link?: string;
}

const holds = new Map<unknown, Hold>();

export function holdPage(holder: unknown, hold: Hold): void {
  holds.set(holder, hold);
}

export function releasePage(holder: unknown): void {
  holds.delete(holder);
}

/** Holds the page while the component is mounted. */
export function usePageHold(what: string): void {
  useEffect(() => {
    const holder = {};
    holdPage(holder, { what });
    return () => releasePage(holder);
  }, [what]);
}

export function pageHolds(): readonly Hold[] {
  return [...holds.values()];
}
