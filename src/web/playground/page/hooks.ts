// Hooks and browser helpers that several components share.

import type { RefObject } from "preact";
import { useEffect, useReducer, useState } from "preact/hooks";
import type { Playground } from "./controller.js";

/** Re-renders the component after every change. */
export function useChanges(playground: Playground): void {
  const [, again] = useReducer((count: number) => count + 1, 0);
  useEffect(() => playground.onChange(() => again(undefined)), [playground]);
}

export function useWidth(element: RefObject<Element | null>): number {
  const [width, setWidth] = useState(0);
  useEffect(() => {
    if (element.current === null) return;
    const observer = new ResizeObserver(([entry]) => setWidth(entry?.contentRect.width ?? 0));
    observer.observe(element.current);
    return () => observer.disconnect();
  }, [element]);
  return width;
}

export function isMotionReduced(): boolean {
  return matchMedia("(prefers-reduced-motion: reduce)").matches;
}
