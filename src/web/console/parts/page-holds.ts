// Records whether the page shows something that would be lost if it continued on another node: a draft, a dialog or a warning.

import { useEffect } from "preact/hooks";

const holders = new Set<object>();

export function holdPage(holder: object): void {
  holders.add(holder);
}

export function releasePage(holder: object): void {
  holders.delete(holder);
}

/** Holds the page while the component is mounted. */
export function usePageHold(): void {
  useEffect(() => {
    const holder = {};
    holdPage(holder);
    return () => releasePage(holder);
  }, []);
}

export function isPageHeld(): boolean {
  return holders.size > 0;
}
