// Finds a group by its id.

import { useState } from "preact/hooks";
import { linkTo } from "../router.js";

const MAX_ID = 2n ** 64n - 1n;

/** Parses a group id. Returns undefined if the text is not a valid id. */
export function groupIdOf(text: string): bigint | undefined {
  const id = /^\d{1,20}$/.test(text) ? BigInt(text) : undefined;
  return id !== undefined && id <= MAX_ID ? id : undefined;
}

/** @param shown the id of the group on display, or an empty string if there is none */
export function GroupSearch({ shown }: { readonly shown: string }) {
  const [text, setText] = useState(shown);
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
      <button type="submit" disabled={groupIdOf(text.trim()) === undefined}>
        Show
      </button>
      {shown !== "" && <a href={linkTo("groups")}>All groups</a>}
    </form>
  );
}
