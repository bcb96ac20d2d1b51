// The indexes and backfills of a database, with their progress. Nothing is shown if there are none.

import { MORE_TASKS, obstacleOf, type TaskList } from "../../../admin/diagnosis/database-tasks.js";
import { count } from "./format.js";

export function DatabaseTasks({ list: { tasks, hasMore, hasManyGroups } }: { readonly list: TaskList }) {
  if (tasks.length === 0) return null;
  return (
    <section class="panel section">
      <h2>Indexes and backfills</h2>
      <table class="cards">
        <thead>
          <tr>
            <th>Name</th>
            <th>State</th>
            {hasManyGroups && <th class="number">Groups</th>}
            <th class="number">Rows visited</th>
            <th>Cause</th>
          </tr>
        </thead>
        <tbody>
          {tasks.map((task) => (
            <tr key={`${task.state} ${task.name}`}>
              <th scope="row">
                <span class="hint">{task.kind}</span> <bdi>{task.name}</bdi>
              </th>
              <td data-name="State">
                <span class={task.failure === undefined ? "badge" : "badge bad"}>{task.state}</span>
              </td>
              {hasManyGroups && (
                <td data-name="Groups" class="number">
                  {count(task.groups)}
                </td>
              )}
              <td data-name="Rows visited" class="number">
                {count(task.rows)}
              </td>
              <td class={task.failure === undefined ? "muted wide" : "why"}>
                {obstacleOf(task, hasManyGroups)}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      {hasMore && <p class="muted">{MORE_TASKS}</p>}
    </section>
  );
}
