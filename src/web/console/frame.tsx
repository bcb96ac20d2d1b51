// The layout around every page: the cluster name, the navigation and the login state.

import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { linkTo } from "./router.js";
import { type Rights, storedToken } from "./session.js";
import { ThemeSwitch } from "./theme-switch.js";

export interface Page {
  readonly path: string;
  readonly name: string;
  readonly isOpen: (rights: Rights) => boolean;
}

export interface FrameProps {
  readonly rights: Rights;
  /** The pages that the user may open. */
  readonly pages: readonly Page[];
  readonly page: Page | undefined;
  /** Undefined until a node has reported it. */
  readonly clusterId: string | undefined;
  readonly onLogIn: () => void;
  readonly onLeave: () => void;
  readonly children: ComponentChildren;
}

/** The title while the cluster id is unknown, and on the login page. */
const NO_CLUSTER = "placement center";

export function Frame({ rights, pages, page, clusterId, onLogIn, onLeave, children }: FrameProps) {
  useEffect(() => {
    const place = clusterId ?? NO_CLUSTER;
    document.title = page === undefined ? place : `${page.name} · ${place}`;
    return () => {
      document.title = NO_CLUSTER;
    };
  }, [clusterId, page]);
  return (
    <>
      <header class="bar">
        <a class="brand" href={linkTo(pages[0]?.path ?? "")}>
          <img src="console/icon.svg" alt="" width="24" height="24" />
          <span title={clusterId}>{clusterId ?? NO_CLUSTER}</span>
        </a>
        <nav>
          {pages.map(({ path, name }) => (
            <a key={path} href={linkTo(path)} aria-current={path === page?.path ? "page" : undefined}>
              {name}
            </a>
          ))}
        </nav>
        <div class="tools">
          <a class="elsewhere" href="playground/">
            Playground
          </a>
          {rights.isReadOnlyConsole && <span class="badge">read-only</span>}
          <ThemeSwitch />
          {rights.canLogIn && (
            <button type="button" class="quiet" onClick={onLogIn}>
              Log in
            </button>
          )}
          {storedToken() !== undefined && (
            <button type="button" class="quiet" onClick={onLeave} title={`Token ${rights.tokenName}`}>
              Log out
            </button>
          )}
        </div>
      </header>
      <main>
        <h1 class="visually-hidden">{page?.name}</h1>
        {children}
      </main>
    </>
  );
}
