// The root component of the playground.

import { useEffect, useState } from "preact/hooks";
import { ThemeSwitch } from "../../console/theme-switch.js";
import { Actions } from "./actions.js";
import type { Playground } from "./controller.js";
import { Drawing } from "./drawing.js";
import { EventLog, SafetyProperties } from "./event-log.js";
import { GoBack } from "./go-back.js";
import { useChanges } from "./hooks.js";
import { keysOf } from "./keys.js";
import { LibraryDialog } from "./library-dialog.js";
import { Logs } from "./logs.js";
import { ShareDialog } from "./share-dialog.js";
import { Timeline } from "./timeline.js";

export function App({ playground }: { playground: Playground }) {
  useChanges(playground);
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
                These lines were skipped. They look like output, but the story does not print them.
              </summary>
              <pre>{skipped.join("\n")}</pre>
            </details>
          )}
        </div>
        <div class="left">
          <Drawing playground={playground} />
          <Timeline playground={playground} />
          <Actions playground={playground} />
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
