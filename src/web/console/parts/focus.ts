// Manages the keyboard focus when parts of a page appear and disappear.

import type { RefObject } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

/** A `ref` callback that focuses an element when it is mounted. */
export function focusOnMount(element: HTMLElement | null): void {
  element?.focus();
}

/** A `ref` callback that scrolls an element into view when it is mounted. */
export function revealOnMount(element: HTMLElement | null): void {
  element?.scrollIntoView({ block: "nearest" });
}

/**
 * Returns a ref for an element that may have the focus when it is removed. The focus then moves to its parent instead of the top
 * of the page.
 */
export function useFocusBeside<E extends HTMLElement>(): RefObject<E | null> {
  const element = useRef<E>(null);
  // The cleanup of a layout effect runs while the element is still in the document.
  useLayoutEffect(() => () => leaveFocusBeside(element.current), []);
  return element;
}

function leaveFocusBeside(element: HTMLElement | null): void {
  const { activeElement, body } = document;
  // A button that was disabled has already lost the focus to the body.
  if (activeElement !== body && element?.contains(activeElement) !== true) return;
  element?.parentElement?.focus({ preventScroll: true });
}
