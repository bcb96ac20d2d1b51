// Hooks and browser helpers that several components share.

import type { RefObject } from "preact";
import { useEffect, useLayoutEffect, useReducer, useRef, useState } from "preact/hooks";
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

/** Returns a ref for the element that takes the focus when a render removes or disables the focused one. */
export function useFocusFallback<E extends HTMLElement>(): RefObject<E | null> {
  const fallback = useRef<E>(null);
  const focused = document.activeElement;
  useLayoutEffect(() => {
    if (focused === null || (focused.isConnected && !focused.matches(":disabled"))) return;
    fallback.current?.focus({ preventScroll: true });
  });
  return fallback;
}

export function isMotionReduced(): boolean {
  return matchMedia("(prefers-reduced-motion: reduce)").matches;
}
