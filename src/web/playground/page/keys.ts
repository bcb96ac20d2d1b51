// Keyboard shortcuts.

import type { Playground } from "./controller.js";

type Key = Pick<KeyboardEvent, "key" | "target" | "ctrlKey" | "metaKey" | "altKey" | "preventDefault">;

/**
 * Returns the key handler. Space runs or pauses, the arrows step forward or back, and a digit selects a node. `d` delivers the
 * selected message, `l` drops it, and `h` holds or releases it.
 */
export function keysOf(playground: Playground): (event: Key) => void {
  const message = (verb: "deliver" | "drop" | "hold") => () => {
    const { choice, view } = playground;
    const flight = view.flights.find(({ number }) => choice?.kind === "message" && choice.number === number);
    if (flight === undefined) playground.refuse("no message is selected");
    else playground.do(playground.commandFor(verb === "hold" && flight.isHeld ? "release" : verb, flight));
  };
  const keys: Readonly<Record<string, () => void>> = {
    " ": () => (playground.isRunning ? playground.pause() : playground.run()),
    ArrowRight: () => playground.next(),
    ArrowLeft: () => playground.goTo(Math.max(playground.at - 1, 1)),
    Escape: () => playground.choose(undefined),
    d: message("deliver"),
    l: message("drop"),
    h: message("hold"),
  };
  return (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || isTaken(event)) return;
    const node = playground.view.nodes.find(({ id }) => `${id}` === event.key);
    if (node !== undefined) playground.choose({ kind: "node", id: node.id });
    else if (Object.hasOwn(keys, event.key)) keys[event.key]?.();
    else return;
    event.preventDefault();
  };
}

/**
 * Returns true if the focused element needs the key. Fields need all keys, buttons need Space, and scrollable areas need the
 * arrows.
 */
function isTaken({ key, target }: Key): boolean {
  if (!(target instanceof HTMLElement)) return false;
  // A slider needs only the arrow keys.
  if (target instanceof HTMLInputElement && target.type === "range") return key.startsWith("Arrow");
  const others = key === " " ? ", button, summary, a" : key.startsWith("Arrow") ? ", .scroller" : "";
  return target.closest(`input, select, textarea, dialog${others}`) !== null;
}
