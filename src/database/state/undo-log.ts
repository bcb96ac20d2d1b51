// Changes records, and keeps their earlier values so that a command can be rolled back.

export interface Write {
  readonly key: string;
  readonly value: string | undefined;
  /** The value that a rollback restores. */
  readonly before: string | undefined;
}

export class UndoLog {
  readonly writes: Write[] = [];

  constructor(private readonly records: { set(key: string, value: string | undefined): void }) {}

  set(key: string, value: string | undefined, before: string | undefined): void {
    this.writes.push({ key, value, before });
    this.records.set(key, value);
  }

  /** @param savepoint the number of writes that stay */
  rollBack(savepoint = 0): void {
    for (const { key, before } of this.writes.splice(savepoint).reverse()) this.records.set(key, before);
  }
}
