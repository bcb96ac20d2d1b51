// Routes by the URL fragment, which browsers never send to the server.

import { useEffect, useState } from "preact/hooks";

export interface Route {
  readonly page: string;
  /** What directly follows the page name, from its question mark on. It is usually empty. */
  readonly query: string;
  /** The part after the page name, such as a key. */
  readonly rest: string;
  /** The same part, split at the slashes that `linkTo` puts between its segments. */
  readonly segments: readonly string[];
}

/** A link with this query opens the login form, even if guests may see its page. */
export const LOGIN_QUERY = "?login";

/** Returns whether the URL asks for the login form, and removes that request from it. */
export function takeLoginRequest(): boolean {
  if (location.search !== LOGIN_QUERY) return false;
  history.replaceState(null, "", location.pathname + location.hash);
  return true;
}

function read(hash: string): Route {
  const [, page = "", query = "", rest = ""] = /^#\/([^/?]*)([^/]*)\/?(.*)$/s.exec(hash) ?? [];
  return { page, query, rest: decode(rest), segments: rest === "" ? [] : rest.split("/").map(decode) };
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export function useRoute(): Route {
  const [hash, setHash] = useState(() => location.hash);
  useEffect(() => {
    const follow = () => setHash(location.hash);
    addEventListener("hashchange", follow);
    // The fragment may have changed since the first render.
    follow();
    return () => removeEventListener("hashchange", follow);
  }, []);
  return read(hash);
}

export function linkTo(page: string, ...segments: readonly string[]): string {
  const rest = segments.map(encodeURIComponent).join("/");
  return `#/${page}${rest === "" ? "" : `/${rest}`}`;
}
