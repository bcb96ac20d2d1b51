// A button that clears the selection and returns to the actions for the whole cluster.

import type { Playground } from "./controller.js";

export function Close({ playground }: { playground: Playground }) {
  return (
    <button type="button" class="quiet" onClick={() => playground.choose(undefined)}>
      Close
    </button>
  );
}
