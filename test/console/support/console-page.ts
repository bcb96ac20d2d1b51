// The console without a browser, and a node that answers it in memory. Time passes only when nothing else happens. Whoever leaves the page
// leaves nothing behind: no timer, no listener, no call.

import { type ConnectRouter, createConnectRouter } from "@connectrpc/connect";
import { createFetchHandler } from "@connectrpc/connect/protocol";
import { type ComponentChild, h, options, render } from "preact";
import { expect, onTestFinished, vi } from "vitest";
import { SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { CountedTarget, PageDocument, PageNode, PageStorage } from "./dom.js";

const TURNS_PER_STEP = 10;
const STEP_MS = 20;
/** Of the page's time. */
const PATIENCE_MS = 60_000;

/** What becomes of a call by this name, as `Set`: its answer, or none. */
type Interceptor = (method: string, answer: () => Promise<Response>) => Promise<Response>;

export interface ConsolePage {
  /** All that is shown. */
  readonly root: PageNode;
  readonly document: PageDocument;
  readonly window: EventTarget;
  /** The names of the calls so far, in order. */
  readonly calls: readonly string[];
  /** Asked for each call from now on. */
  intercept(interceptor: Interceptor | undefined): void;
  /** Replaces what is shown. */
  show(what: ComponentChild): void;
  /** Resolves with the first that is there. @throws Error with what is shown instead */
  until<T>(look: () => T | undefined): Promise<T>;
  /** Resolves when this stands somewhere. */
  says(text: string | RegExp): Promise<void>;
  /** Resolves when this stands nowhere any more. */
  hides(text: string | RegExp): Promise<void>;
  /** Presses what is called so, as soon as it can be pressed. @param within the first element of this kind */
  press(name: string, within?: string): Promise<void>;
  /** Types into a field, by its label. */
  enter(label: string, text: string): Promise<void>;
  /** Lets time pass. */
  wait(ms: number): Promise<void>;
}

/** As a browser tells that there was no answer at all. */
export function outOfReach(): Promise<Response> {
  return Promise.reject(new TypeError("Failed to fetch"));
}

/** The whole of it. @param hash of the address, as `#/keys/a` */
export async function openConsole(routes: (router: ConnectRouter) => void, hash = ""): Promise<ConsolePage> {
  const page = await openPage(routes, hash);
  const { App } = await import("../../../src/console/app.js");
  page.show(h(App, {}));
  return page;
}

/** Nothing is shown yet. Must come before anything of src/console is used, which looks at the document at once. */
export async function openPage(routes: (router: ConnectRouter) => void, hash = ""): Promise<ConsolePage> {
  const document = new PageDocument();
  const root = document.body.appendChild(new PageNode("div"));
  const window = new CountedTarget();
  const calls: string[] = [];
  let open = 0;
  let interceptor: Interceptor = (_, answer) => answer();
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
  vi.stubGlobal("document", document);
  vi.stubGlobal("fetch", fetch);
  vi.stubGlobal("sessionStorage", new PageStorage());
  vi.stubGlobal("localStorage", new PageStorage());
  vi.stubGlobal("addEventListener", window.addEventListener.bind(window));
  vi.stubGlobal("removeEventListener", window.removeEventListener.bind(window));
  vi.stubGlobal("history", {
    replaceState: (_state: unknown, _unused: string, next: string) => {
      address = next.replace(/^[^#]*/, "");
    },
  });
  vi.stubGlobal("location", {
    ...{ origin: "http://node", pathname: "/", search: "" },
    get href() {
      return `http://node/${address}`;
    },
    get hash() {
      return address === "#" ? "" : address;
    },
    set hash(next: string) {
      address = next.startsWith("#") ? next : `#${next}`;
      window.dispatchEvent(new Event("hashchange"));
    },
  });
  options.requestAnimationFrame = (run) => void setImmediate(run);
  await import("../../../src/console/app.js");
  vi.useFakeTimers(SIMULATED_TIMERS);

  const wait = async (ms: number): Promise<void> => {
    for (let passed = 0; passed < ms; passed += STEP_MS) {
      for (let turn = 0; turn < TURNS_PER_STEP; turn += 1) await new Promise((next) => setImmediate(next));
      await vi.advanceTimersByTimeAsync(STEP_MS);
    }
  };
  const until = async <T>(look: () => T | undefined): Promise<T> => {
    for (let passed = 0; passed < PATIENCE_MS; passed += STEP_MS) {
      for (let turn = 0; turn < TURNS_PER_STEP; turn += 1) {
        const found = look();
        if (found !== undefined) return found;
        await new Promise((next) => setImmediate(next));
      }
      await vi.advanceTimersByTimeAsync(STEP_MS);
    }
    throw new Error(`it is not there, but: ${root.text}`);
  };
  const stands = (text: string | RegExp) =>
    typeof text === "string" ? root.text.includes(text) : text.test(root.text);

  onTestFinished(async () => {
    render(null, root);
    // What is given to the browser to be saved may be read for a while.
    await wait(100);
    await vi.advanceTimersByTimeAsync(PATIENCE_MS);
    const left = {
      timers: vi.getTimerCount(),
      listeners: window.listenerCount + document.listenerCount,
      open,
    };
    vi.useRealTimers();
    vi.unstubAllGlobals();
    expect(left).toEqual({ timers: 0, listeners: 0, open: 0 });
  });
  return {
    ...{ root, document, window, calls, until, wait },
    intercept: (next = (_, answer) => answer()) => {
      interceptor = next;
    },
    show: (what) => render(what, root),
    says: async (text) => void (await until(() => stands(text) || undefined)),
    hides: async (text) => void (await until(() => !stands(text) || undefined)),
    press: async (name, within) => {
      const found = await until(() => {
        const [place] = within === undefined ? [root] : root.all(within);
        return ["button", "a"]
          .flatMap((tag) => place?.all(tag) ?? [])
          .find((node) => node.name === name && node.attribute("disabled") === undefined);
      });
      found.press();
    },
    enter: async (label, text) => {
      const fields = (node: PageNode) => [
        ...node.all("input"),
        ...node.all("textarea"),
        ...node.all("select"),
      ];
      const field = await until(
        () =>
          fields(root).find((node) => node.attribute("aria-label") === label) ??
          root.all("label").flatMap((node) => (node.text.trim().startsWith(label) ? fields(node) : []))[0],
      );
      field.enter(text);
    },
  };
}
