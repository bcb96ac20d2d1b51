// The notice that a link leads to a page that the user may not see.

import type { Rights } from "../session.js";

export interface ClosedPageProps {
  readonly name: string;
  readonly rights: Rights;
  readonly onLogIn: () => void;
}

export function ClosedPage({ name, rights, onLogIn }: ClosedPageProps) {
  if (!rights.canLogIn)
    return <p class="notice trouble">This link leads to “{name}”, which is not open to you.</p>;
  return (
    <p class="notice trouble">
      This link leads to “{name}”. Log in to see it.{" "}
      <button type="button" onClick={onLogIn}>
        Enter a token
      </button>
    </p>
  );
}
