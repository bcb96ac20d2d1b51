// The root component of the playground.

import { useEffect, useState } from "preact/hooks";
import { ThemeSwitch } from "../../console/theme-switch.js";
import { Actions } from "./actions.js";
import { type Playground, SPEEDS } from "./controller.js";
import { Drawing } from "./drawing.js";
import { EventLog, SafetyProperties } from "./event-log.js";
import { useChanges, useFocusFallback } from "./hooks.js";
import { GoBack, LibraryDialog } from "./library-dialog.js";
import { Logs } from "./logs.js";
import { ShareDialog } from "./share-dialog.js";

export function App({ playground }: { playground: Playground }) {
  useChanges(playground);
  const actions = useFocusFallback<HTMLElement>();
  const [dialog, setDialog] = useState<"library" | "share">();
  useEffect(() => {
    // Keyboard shortcuts are off while a dialog is open.
    if (dialog !== undefined) return;
    const onKey = keysOf(playground);
    document.addEventListener("keydown", onKey);
    return () => document.removeEventListener("keydown", onKey);
  }, [playground, dialog]);
  useEffect(() => {
    // A hidden page could otherwise run for hours and fill up the story.
    const rest = () => document.visibilityState === "hidden" && playground.pause();
    document.addEventListener("visibilitychange", rest);
    return () => document.removeEventListener("visibilitychange", rest);
  }, [playground]);
  const close = () => setDialog(undefined);
  const share = () => {
    // Share the state from the moment the dialog was opened.
    playground.pause();
    setDialog("share");
  };
  const { title, steps, view, at, recent, caption, problem, skipped } = playground;
  return (
    <>
      <header class="top">
        <h1>Raft playground</h1>
        <button type="button" onClick={() => setDialog("library")}>
          Stories
        </button>
        <button type="button" onClick={share}>
          Share
        </button>
        <ThemeSwitch />
      </header>
      <main>
        <div class="intro">
          <h2>{title ?? "A cluster to play with"}</h2>
          <p>
            {caption ?? ABOUT}
            {title === undefined && (
              <>
                {" "}
                <a href="#story=first-steps">New to Raft? Watch this first.</a>
              </>
            )}
          </p>
          {recent[0] !== undefined && <GoBack playground={playground} story={recent[0]} />}
          {skipped.length > 0 && (
            <details class="skipped" open>
              <summary>
                These lines were skipped. They begin like output, but are neither output nor commands.
              </summary>
              <pre>{skipped.join("\n")}</pre>
            </details>
          )}
        </div>
        <div class="left">
          <Drawing playground={playground} />
          <Timeline playground={playground} />
          <Actions playground={playground} section={actions} />
        </div>
        <div class="right">
          <EventLog playground={playground} />
          <SafetyProperties steps={steps.slice(0, at)} />
        </div>
        <Logs view={view} />
      </main>
      {problem !== undefined && (
        <p class="problem banner" role="alert">
          {`Error: ${problem}.`}
        </p>
      )}
      {dialog === "library" && <LibraryDialog playground={playground} close={close} />}
      {dialog === "share" && <ShareDialog playground={playground} close={close} />}
    </>
  );
}

const ABOUT =
  "These nodes run the core that raft-node runs in production. Drop messages, cut the power, and see how they cope.";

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

/** The playback controls: run, pause, step forward or back, and a slider over all steps. */
function Timeline({ playground }: { playground: Playground }) {
  const { steps, at, isRunning, isAtEnd, speed } = playground;
  const toggle = () => (isRunning ? playground.pause() : playground.run());
  return (
    <fieldset class="timeline" aria-label="Time">
      <button type="button" class="primary" onClick={toggle} aria-keyshortcuts="Space" title="Key: Space">
        {isRunning ? "Pause" : isAtEnd ? "Run" : "Play"}
      </button>
      <button
        type="button"
        onClick={() => playground.goTo(at - 1)}
        disabled={at <= 1}
        aria-label="One step back"
        aria-keyshortcuts="ArrowLeft"
        title="One step back. Key: ←"
      >
        ←
      </button>
      <button
        type="button"
        onClick={() => playground.next()}
        aria-label="One step forward"
        aria-keyshortcuts="ArrowRight"
        title="One step forward. Key: →"
      >
        →
      </button>
      <input
        type="range"
        min={1}
        max={steps.length}
        value={at}
        aria-label="Step"
        aria-valuetext={`Step ${at} of ${steps.length}`}
        onInput={({ currentTarget }) => playground.goTo(Number(currentTarget.value))}
      />
      <span class="count">{`${at} / ${steps.length}`}</span>
      <select
        aria-label="Speed"
        value={speed}
        onChange={({ currentTarget }) => playground.setSpeed(Number(currentTarget.value))}
      >
        {SPEEDS.map((choice) => (
          <option key={choice} value={choice}>{`${choice}×`}</option>
        ))}
      </select>
    </fieldset>
  );
}
