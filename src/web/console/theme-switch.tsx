// Switches between the light, dark and system themes.

import { useState } from "preact/hooks";
import { keep, readKept } from "./storage.js";

const KEY = "theme";
const NEXT: Readonly<Record<string, string>> = { system: "light", light: "dark", dark: "system" };

function apply(theme: string): void {
  if (theme === "system") delete document.documentElement.dataset["theme"];
  else document.documentElement.dataset["theme"] = theme;
}

const stored = () => readKept("localStorage", KEY) ?? "system";

/** Applies the stored theme. Call it before the first render. */
export function applyStoredTheme(): void {
  apply(stored());
}

export function ThemeSwitch() {
  const [theme, setTheme] = useState(stored);
  const change = () => {
    const next = NEXT[theme] ?? "system";
    keep("localStorage", KEY, next);
    apply(next);
    setTheme(next);
  };
  return (
    <button
      type="button"
      class="quiet icon"
      onClick={change}
      title={`Colours: ${theme}`}
      aria-label={`Colours: ${theme}`}
    >
      <svg viewBox="0 0 16 16" width="16" height="16" aria-hidden="true">
        <circle cx="8" cy="8" r="6" fill="none" stroke="currentColor" stroke-width="1.5" />
        <path d="M8 2a6 6 0 0 1 0 12z" fill="currentColor" />
      </svg>
    </button>
  );
}
