// The metrics of the views of all databases in a process.

import type { PrometheusText } from "../../../server/services/monitoring/prometheus-text.js";
import type { Cancel } from "../../../util/clock.js";
import type { LoadCause, OpenViews } from "../../views/open-views.js";

export class ViewMetrics {
  readonly #replicas = new Set<OpenViews>();
  readonly #loads: Record<LoadCause, number> = { opening: 0, snapshot: 0, backlog: 0 };

  add(views: OpenViews): Cancel {
    this.#replicas.add(views);
    views.onLoad = (cause) => {
      this.#loads[cause] += 1;
    };
    return () => this.#replicas.delete(views);
  }

  write(text: PrometheusText): void {
    const sum = (of: (views: OpenViews) => number): number =>
      [...this.#replicas].reduce((total, views) => total + of(views), 0);
    text.gauge(
      "database_views",
      "Open views, local and remote.",
      sum(({ readers }) => readers.size),
    );
    text.gauge(
      "database_view_backlog_bytes",
      "How far the slowest reader of a view is behind, summed over the groups.",
      sum(({ backlogBytes }) => backlogBytes),
    );
    for (const [cause, count] of Object.entries(this.#loads))
      text.counter("database_view_loads_total", "Loads of views that have begun, by cause.", count, {
        cause,
      });
  }
}
