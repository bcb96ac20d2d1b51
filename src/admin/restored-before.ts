// Refuses the option with which version 0.15.0 was told how far to jump.

export const WITHOUT_RESTORED_BEFORE =
  "--restored-before (restoredBefore) is no longer an option: omit it, because log indexes, terms and revisions now continue by the " +
  "clock. For a snapshot of etcd that was restored before, pass --outdated (outdated: true)";

export function refuseRestoredBefore(options: object, errorOf: (problem: string) => Error): void {
  if (Reflect.get(options, "restoredBefore") !== undefined) throw errorOf(WITHOUT_RESTORED_BEFORE);
}
