import { defineDatabase, table } from "raft-node";
import { z } from "zod";

export const machine = defineDatabase({
  tables: {
    teams: table<string, { savedAt: number }>(),
    players: table<string, { team: string }>().index("byTeam", ["team"]),
  },
  commands: {
    saveTeam: { input: z.string(), apply: ({ teams }, team, { now }) => teams.put(team, { savedAt: now }) },
    join: {
      input: z.strictObject({ player: z.string(), team: z.string() }),
      apply: ({ teams, players }, { player, team }, { reject }) =>
        teams.has(team) ? players.put(player, { team }) : reject("notFound", `there is no team ${team}`),
    },
    deleteTeam: {
      input: z.string(),
      apply({ teams, players }, team, { reject }) {
        const isUsed = players.index("byTeam").count({ prefix: [team], limit: 1 }) > 0;
        return isUsed ? reject("failedPrecondition", `${team} still has players`) : teams.delete(team);
      },
    },
  },
});
