// Installs a happy-dom window for one test, and helps to query and operate it.

import { Window } from "happy-dom";
import { vi } from "vitest";

/**
 * Stubs only the globals that the pages use. Vitest's own happy-dom environment would also replace `fetch`, `Request` and
 * `AbortSignal`, which the node under test needs. Call `vi.unstubAllGlobals` afterwards.
 */
export function installWindow(): void {
  const window = new Window({
    url: "http://node/",
    settings: { navigation: { disableMainFrameNavigation: true, disableChildPageNavigation: true } },
  });
  vi.stubGlobal("window", window);
  for (const name of ["document", "sessionStorage", "localStorage", "HTMLElement"] as const) {
    vi.stubGlobal(name, window[name]);
  }
  vi.stubGlobal("addEventListener", (...args: Parameters<Window["addEventListener"]>) =>
    window.addEventListener(...args),
  );
  vi.stubGlobal("removeEventListener", (...args: Parameters<Window["removeEventListener"]>) =>
    window.removeEventListener(...args),
  );
}

/** Returns the elements that match a CSS selector, in document order. */
export function all<Tag extends keyof HTMLElementTagNameMap>(
  selector: Tag | `${string} ${Tag}`,
  within?: ParentNode,
): HTMLElementTagNameMap[Tag][];
export function all(selector: string, within: ParentNode = document.body): Element[] {
  return [...within.querySelectorAll(selector)];
}

export function textOf(node: Node | undefined): string {
  return node?.textContent ?? "";
}

/** Returns the name that a screen reader announces. */
export function nameOf(element: Element): string {
  return (element.getAttribute("aria-label") ?? textOf(element)).trim();
}

/** Dispatches an event, and returns false if a listener cancelled it. */
export function fire(target: EventTarget, type: string): boolean {
  return target.dispatchEvent(new window.Event(type, { bubbles: true, cancelable: true }));
}

export function setVisibility(state: DocumentVisibilityState): void {
  Object.defineProperty(document, "visibilityState", { value: state, configurable: true });
}

/** Returns a function that counts the listeners that were added to `target` from now on and not removed. */
export function countListeners(target: EventTarget): () => number {
  const [added, removed] = [vi.spyOn(target, "addEventListener"), vi.spyOn(target, "removeEventListener")];
  return () =>
    added.mock.calls.filter(
      ([type, listener]) => !removed.mock.calls.some((call) => call[0] === type && call[1] === listener),
    ).length;
}
