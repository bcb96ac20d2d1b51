// Displays the state of a local cluster. A terminal gets one line per node, redrawn in place. A pipe or file gets a new line only
// when something has changed.

import { printableLine } from "../printable.js";

/** The current state of one node. */
export type NodeView =
  | {
      readonly kind: "running";
      readonly id: number;
      readonly role: string;
      readonly term: bigint;
      readonly commit: bigint;
      readonly applied: bigint;
    }
  /** The process is running but did not respond in time. */
  | { readonly kind: "silent"; readonly id: number }
  | { readonly kind: "stopped"; readonly id: number; readonly how: string };

const COUNTER_WIDTH = 10;
/** Without a terminal, a line is printed at most this often if only the log indexes have changed. */
const PROGRESS_LINE_MS = 10_000;

/** Formats a heading and one line per node. Columns have fixed widths, so that they do not shift on a redraw. */
export function formatClusterView(nodes: readonly NodeView[]): string[] {
  const heading = [
    "node",
    "role".padEnd(13),
    ...["term", "commit", "applied"].map((name) => name.padStart(COUNTER_WIDTH)),
  ];
  return [heading.join("  "), ...nodes.map(formatNode)];
}

function formatNode(node: NodeView): string {
  const id = String(node.id).padEnd(4);
  if (node.kind !== "running") return `${id}  ${describeNode(node)}`;
  const counters = [node.term, node.commit, node.applied].map((count) =>
    String(count).padStart(COUNTER_WIDTH),
  );
  return [id, node.role.padEnd(13), ...counters].join("  ");
}

function describeNode(node: NodeView): string {
  switch (node.kind) {
    case "silent":
      return "not responding";
    case "stopped":
      return node.how;
    case "running":
      return `${node.role} term ${node.term} commit ${node.commit} applied ${node.applied}`;
  }
}

/** Formats all nodes on one line, for logs and pipes. */
export function formatClusterLine(nodes: readonly NodeView[]): string {
  return nodes.map((node) => `node ${node.id} ${describeNode(node)}`).join(" | ");
}

export interface Screen {
  readonly isTTY: boolean;
  readonly columns: number;
  write(text: string): void;
}

/** Displays successive views. All other output must go through `print`. */
export class ClusterDisplay {
  readonly #screen: Screen;
  #drawn: string[] = [];
  #lastLine = "";
  #lastState = "";
  #lastLineAtMs = Number.NEGATIVE_INFINITY;

  constructor(screen: Screen) {
    this.#screen = screen;
  }

  /** @param nowMs the time on a monotonic clock */
  show(nodes: readonly NodeView[], nowMs: number): void {
    if (this.#screen.isTTY) this.#redraw(formatClusterView(nodes));
    else this.#append(nodes, nowMs);
  }

  /** Prints permanent text above the node lines. */
  print(...lines: readonly string[]): void {
    const below = this.#drawn;
    this.#erase();
    this.#screen.write(lines.map((line) => `${printableLine(line)}\n`).join(""));
    if (this.#screen.isTTY) this.#redraw(below);
  }

  /** Stops redrawing. Later output appears below the node lines. */
  finish(): void {
    this.#drawn = [];
  }

  #redraw(lines: readonly string[]): void {
    // A line that wraps would take two rows, and the next redraw would start one row too low.
    const fitting = lines.map((line) => printableLine(line).slice(0, Math.max(this.#screen.columns - 1, 1)));
    if (fitting.join("\n") === this.#drawn.join("\n")) return;
    this.#erase();
    this.#drawn = fitting;
    this.#screen.write(this.#drawn.map((line) => `${line}\n`).join(""));
  }

  #erase(): void {
    if (this.#drawn.length > 0) this.#screen.write(`\u001b[${this.#drawn.length}A\u001b[0J`);
    this.#drawn = [];
  }

  #append(nodes: readonly NodeView[], nowMs: number): void {
    const state = nodes
      .map((node) => (node.kind === "running" ? `${node.role} ${node.term}` : describeNode(node)))
      .join("|");
    const line = formatClusterLine(nodes);
    const isDue = nowMs - this.#lastLineAtMs >= PROGRESS_LINE_MS && line !== this.#lastLine;
    if (state === this.#lastState && !isDue) return;
    this.#lastState = state;
    this.#lastLine = line;
    this.#lastLineAtMs = nowMs;
    this.#screen.write(`${printableLine(line)}\n`);
  }
}
