// Finds a group by its id.

import { useState } from "preact/hooks";
import { parseId } from "../parts/ids.js";
import { linkTo } from "../router.js";

/** @param shown the id of the group on display, or an empty string if there is none */
export function GroupSearch({ shown }: { readonly shown: string }) {
  const [text, setText] = useState(shown);
  const isValid = parseId(text.trim()) !== undefined;
  const submit = (event: Event) => {
    event.preventDefault();
    location.hash = linkTo("groups", text.trim());
  };
  return (
    <form class="group-search" onSubmit={submit}>
      <input
        type="search"
        inputMode="numeric"
        placeholder="Group ID"
        aria-label="Group ID"
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      <button type="submit" disabled={!isValid}>
        Show
      </button>
      {!isValid && text.trim() !== "" && (
        <span class="bad-text">A group ID is a whole number below 2⁶⁴.</span>
      )}
      {shown !== "" && <a href={linkTo("groups")}>All groups</a>}
    </form>
  );
}
