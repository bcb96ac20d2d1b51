// Draws the nodes in a ring, the network between them, and the messages in flight.

import { useRef } from "preact/hooks";
import type { Playground } from "./controller.js";
import { placeNodes } from "./geometry.js";
import { useWidth } from "./hooks.js";
import { Messages } from "./messages.js";
import { Links, Node } from "./nodes.js";

export function Drawing({ playground }: { playground: Playground }) {
  const frame = useRef<HTMLDivElement>(null);
  const width = useWidth(frame);
  const height = width < 480 ? 320 : 400;
  const { view, choice } = playground;
  const ids = view.nodes.map(({ id }) => id).sort((a, b) => Number(a - b));
  const places = placeNodes(ids, width, height);
  return (
    <figure class="drawing">
      <div ref={frame} class="ring" style={{ height: `${height}px` }}>
        {width > 0 && (
          <>
            <Links view={view} places={places} />
            {view.nodes.map((node) => {
              const place = places.get(node.id);
              if (place === undefined) return null;
              const isChosen = choice?.kind === "node" && choice.id === node.id;
              const choose = () => playground.choose(isChosen ? undefined : { kind: "node", id: node.id });
              return <Node key={node.id} node={node} place={place} isChosen={isChosen} choose={choose} />;
            })}
            <Messages playground={playground} places={places} />
          </>
        )}
      </div>
      <figcaption class="legend">
        <span class="message ballot" /> vote <span class="message entries" /> entries{" "}
        <span class="message pulse" /> heartbeat <span class="message entries response" /> response
      </figcaption>
    </figure>
  );
}
