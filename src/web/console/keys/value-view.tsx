// Displays a value. It is always rendered as text, whatever it contains.

import { useState } from "preact/hooks";
import { bytes } from "../parts/format.js";
import { formsOf, shown, truncated, type ValueForm } from "./value-forms.js";

/** Showing more would slow the browser down. */
const SHOWN_BYTES = 64 * 1024;
const NAMES: Readonly<Record<ValueForm, string>> = { text: "Text", json: "JSON", bytes: "Bytes" };

export function ValueView({ value }: { readonly value: Uint8Array }) {
  const [chosen, setChosen] = useState<ValueForm>();
  const part = truncated(value, SHOWN_BYTES);
  const forms = formsOf(part);
  const form = forms.find((fitting) => fitting === chosen) ?? forms[0] ?? "bytes";
  if (value.length === 0) return <p class="muted">The value is empty.</p>;
  return (
    <div class="value">
      {forms.length > 1 && (
        <fieldset class="choice">
          <legend class="visually-hidden">Show the value as</legend>
          {forms.map((each) => (
            <label key={each}>
              <input type="radio" name="form" checked={each === form} onChange={() => setChosen(each)} />
              {NAMES[each]}
            </label>
          ))}
        </fieldset>
      )}
      <pre class={form === "bytes" ? "dump" : undefined}>{shown(part, form)}</pre>
      {part.length < value.length && (
        <p class="hint">
          These are the first {bytes(part.length)} of {bytes(value.length)}.
        </p>
      )}
    </div>
  );
}
