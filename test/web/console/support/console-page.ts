// Runs the console without a browser, against in-memory routes. Simulated time advances only when the page is idle. After each
// test, it checks that no timer, listener or call is left.

import { type ConnectRouter, createConnectRouter } from "@connectrpc/connect";
import { createFetchHandler } from "@connectrpc/connect/protocol";
import { type ComponentChild, h, options, render } from "preact";
import { expect, onTestFinished, vi } from "vitest";
import { SIMULATED_TIMERS } from "../../../support/simulated-time.js";
import { all, countListeners, fire, installWindow, nameOf, textOf } from "./dom.js";

const TURNS_PER_STEP = 10;
const STEP_MS = 20;
/** In simulated time. */
const PATIENCE_MS = 60_000;

/** Decides the response to a call. `method` is the name of the RPC, such as `Set`. */
type Interceptor = (method: string, respond: () => Promise<Response>) => Promise<Response>;

export interface ConsolePage {
  /** Returns all text on the page. */
  text(): string;
  /** The names of the calls so far, in order. */
  readonly calls: readonly string[];
  /** Passes every later call through `interceptor`. */
  intercept(interceptor: Interceptor | undefined): void;
  /** Replaces what is shown. */
  show(what: ComponentChild): void;
  /** Resolves with the first defined result. @throws Error with the text of the page on timeout */
  until<T>(check: () => T | undefined): Promise<T>;
  /** Resolves when the text is on the page. */
  says(text: string | RegExp): Promise<void>;
  /** Resolves when the text is no longer on the page. */
  hides(text: string | RegExp): Promise<void>;
  /** Clicks the button or link with this name as soon as it is enabled. @param within a selector for the element to search in */
  press(name: string, within?: string): Promise<void>;
  /** Types into the field with this label. */
  enter(label: string, text: string): Promise<void>;
  /** Advances simulated time. */
  wait(ms: number): Promise<void>;
}

/** Rejects as a browser's `fetch` does on a network error. */
export function outOfReach(): Promise<Response> {
  return Promise.reject(new TypeError("Failed to fetch"));
}

/** Renders the whole console. @param hash the URL fragment, such as `#/keys/a` */
export async function openConsole(routes: (router: ConnectRouter) => void, hash = ""): Promise<ConsolePage> {
  const page = await openPage(routes, hash);
  const { App } = await import("../../../../src/web/console/app.js");
  page.show(h(App, {}));
  return page;
}

/** Opens an empty page. Call it before importing from src/web/console, which accesses the document on load. */
export async function openPage(routes: (router: ConnectRouter) => void, hash = ""): Promise<ConsolePage> {
  installWindow();
  const root = document.body.appendChild(document.createElement("div"));
  const calls: string[] = [];
  let open = 0;
  let interceptor: Interceptor = (_, respond) => respond();
  const router = createConnectRouter();
  routes(router);
  const handlers = new Map(router.handlers.map((each) => [each.requestPath, createFetchHandler(each)]));

  const fetch = async (url: string, init: RequestInit): Promise<Response> => {
    const request = new Request(url, init);
    const { pathname } = new URL(url);
    const method = pathname.split("/").at(-1) ?? "";
    const handle = handlers.get(pathname) ?? (async () => new Response(null, { status: 404 }));
    calls.push(method);
    open += 1;
    const { signal } = request;
    const given = new Promise<never>((_, reject) => {
      signal.addEventListener("abort", () => reject(signal.reason), { once: true });
    });
    try {
      return await Promise.race([interceptor(method, () => handle(request)), given]);
    } finally {
      open -= 1;
    }
  };
  let address = hash;
  vi.stubGlobal("fetch", fetch);
  // happy-dom fires hashchange from a real timer, which would race with the simulated time.
  vi.stubGlobal("history", {
    replaceState: (_state: unknown, _unused: string, next: string) => {
      address = next.replace(/^[^#]*/, "");
    },
  });
  vi.stubGlobal("location", {
    origin: "http://node",
    pathname: "/",
    search: "",
    get href() {
      return `http://node/${address}`;
    },
    get hash() {
      return address === "#" ? "" : address;
    },
    set hash(next: string) {
      address = next.startsWith("#") ? next : `#${next}`;
      fire(window, "hashchange");
    },
  });
  window.addEventListener("click", (event) => {
    const href =
      event.target instanceof HTMLElement ? event.target.closest("a")?.getAttribute("href") : undefined;
    if (href?.startsWith("#") !== true || event.defaultPrevented) return;
    event.preventDefault();
    location.hash = href;
  });
  options.requestAnimationFrame = (run) => void setImmediate(run);
  await import("../../../../src/web/console/app.js");
  const listenerCounts = [window, document].map(countListeners);
  vi.useFakeTimers(SIMULATED_TIMERS);

  const wait = async (ms: number): Promise<void> => {
    for (let passed = 0; passed < ms; passed += STEP_MS) {
      for (let turn = 0; turn < TURNS_PER_STEP; turn += 1) await new Promise((next) => setImmediate(next));
      await vi.advanceTimersByTimeAsync(STEP_MS);
    }
  };
  const until = async <T>(check: () => T | undefined): Promise<T> => {
    for (let passed = 0; passed < PATIENCE_MS; passed += STEP_MS) {
      for (let turn = 0; turn < TURNS_PER_STEP; turn += 1) {
        const found = check();
        if (found !== undefined) return found;
        await new Promise((next) => setImmediate(next));
      }
      await vi.advanceTimersByTimeAsync(STEP_MS);
    }
    throw new Error(`timed out; the page shows: ${textOf(root)}`);
  };
  const stands = (text: string | RegExp) =>
    typeof text === "string" ? textOf(root).includes(text) : text.test(textOf(root));

  onTestFinished(async () => {
    render(null, root);
    // A download stays readable for a while, so its timer must run out first.
    await wait(100);
    await vi.advanceTimersByTimeAsync(PATIENCE_MS);
    const left = {
      timers: vi.getTimerCount(),
      listeners: listenerCounts.reduce((sum, count) => sum + count(), 0),
      open,
    };
    vi.useRealTimers();
    vi.unstubAllGlobals();
    expect(left).toEqual({ timers: 0, listeners: 0, open: 0 });
  });
  return {
    calls,
    until,
    wait,
    text: () => textOf(root),
    intercept: (next = (_, respond) => respond()) => {
      interceptor = next;
    },
    show: (what) => render(what, root),
    says: async (text) => void (await until(() => stands(text) || undefined)),
    hides: async (text) => void (await until(() => !stands(text) || undefined)),
    press: async (name, within) => {
      const found = await until(() => {
        const place = within === undefined ? root : root.querySelector(within);
        if (place === null) return undefined;
        const enabled = all("button", place).filter(({ disabled }) => !disabled);
        return [...enabled, ...all("a", place)].find((element) => nameOf(element) === name);
      });
      found.focus();
      found.click();
    },
    enter: async (label, text) => {
      const field = await until(() => {
        const fields = [...all("input"), ...all("textarea"), ...all("select")];
        return (
          fields.find((element) => element.getAttribute("aria-label") === label) ??
          fields.find((element) => element.closest("label")?.textContent?.trim().startsWith(label))
        );
      });
      // A select accepts only the value of one of its options, which may still be loading.
      await until(() => {
        field.value = text;
        return field.localName !== "select" || field.value === text || undefined;
      });
      fire(field, field.localName === "select" ? "change" : "input");
    },
  };
}
