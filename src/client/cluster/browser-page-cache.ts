// A browser keeps the pages that a visitor has left in its back/forward cache, with their streams open, and six of those block the
// tab. So streams end when their page is hidden. They fail only when it is shown again, and views and feeds then open new ones.

import { Code, ConnectError, type Interceptor } from "@connectrpc/connect";
import { abortedWith } from "../../util/aborted-with.js";

interface Visit {
  /** Aborts when the page enters the cache. */
  readonly left: AbortSignal;
  /** Resolves when the page returns from it. */
  readonly resumed: Promise<void>;
}

/** All clients of a page share it, so that a closed client leaves no listener. */
let currentVisit: Visit | undefined;

export const endStreamsOfCachedPage: Interceptor = (next) => async (request) => {
  const page: unknown = globalThis;
  if (!request.stream || !(page instanceof EventTarget)) return await next(request);
  currentVisit ??= beginVisit(page);
  const { left, resumed } = currentVisit;
  const fail = async (error: unknown): Promise<never> => {
    if (!left.aborted || request.signal.aborted) throw error;
    await resumed;
    throw new ConnectError(
      "the stream has ended because the page was in the back/forward cache",
      Code.Unavailable,
    );
  };
  // Connect aborts the request's signal at the end of every call, which removes these listeners.
  const { signal } = abortedWith(request.signal, left);
  const response = await next({ ...request, signal }).catch(fail);
  return response.stream ? { ...response, message: failingWith(response.message, fail) } : response;
};

function beginVisit(page: EventTarget): Visit {
  const leaving = new AbortController();
  const resumed = new Promise<void>((resolve) => {
    const resume = (): void => {
      currentVisit = undefined;
      resolve();
    };
    const leave = (): void => {
      leaving.abort();
      // It precedes the page's own listeners, which may open streams.
      page.addEventListener("pageshow", resume, { once: true, capture: true });
    };
    page.addEventListener("pagehide", leave, { once: true });
  });
  return { left: leaving.signal, resumed };
}

async function* failingWith<T>(
  messages: AsyncIterable<T>,
  fail: (error: unknown) => Promise<never>,
): AsyncGenerator<T> {
  try {
    yield* messages;
  } catch (error) {
    await fail(error);
  }
}
