// Says what a restore means for the clients of the old cluster, so that a forgotten `--rehearsal` shows before the nodes start.

export function purposeLine({ rehearsal = false }: { readonly rehearsal?: boolean | undefined }): string {
  return rehearsal
    ? "rehearsal: clients of the old cluster never switch to this one"
    : "note: clients of the old cluster switch to this one if they reach it; for a copy, restore again with --rehearsal";
}
