// Lets several clients share the one transaction that the host has for each database.
//
// A client's transaction is a savepoint in the host's. Rolling it back would also undo what other
// clients did meanwhile, so they wait until it has ended. For the same reason, pg.ts allows no
// savepoint outside a transaction, and no transaction on a pool's session, which tasks share.

import { unfinished } from "oncue:kit/loop";
import * as host from "oncue:sql/postgres@0.1.0";
import { Settings } from "./settings.ts";
import type { Control } from "./statement.ts";

/** The sessions that have a transaction open, each with the callbacks of those that wait. */
const open = new Map<Session, (() => void)[]>();

const ignore = (): void => {};

export class Session {
  readonly settings: Settings;
  #last: Promise<void> = Promise.resolve();

  /** @param database is undefined for the default database. */
  constructor(readonly database: string | undefined) {
    this.settings = new Settings(database);
  }

  /** Runs `work` after this session's earlier work, once no other transaction is in the way. */
  enqueue<T>(work: () => T): Promise<T> {
    const attempt = (): T | Promise<T> => {
      for (const [other, waiting] of open) {
        if (other === this || !this.#mayShareDatabase(other)) continue;
        return new Promise<void>((wake) => waiting.push(wake)).then(attempt);
      }
      return work();
    };
    const result = this.#last.then(attempt);
    this.#last = result.then(ignore, ignore);
    // A new promise, so that a failure which the caller never awaits still fails the message.
    return result.then((value) => value);
  }

  #mayShareDatabase({ database }: Session): boolean {
    return database === this.database || database === undefined || this.database === undefined;
  }

  get isInTransaction(): boolean {
    return open.has(this);
  }

  /**
   * Like PostgreSQL, ignores BEGIN within a transaction, and COMMIT or ROLLBACK outside one.
   * @param origin has the stack of the code that sent the statement.
   */
  control(control: Control, origin: Error): void {
    if (this.isInTransaction === (control === "begin")) return;
    if (control === "begin") return this.#begin(origin);
    try {
      host[control](this.database);
      if (control === "rollback") this.settings.rollback();
    } catch (error) {
      // A COMMIT that fails ends the transaction too.
      if (control === "commit") host.rollback(this.database);
      this.settings.rollback();
      throw error;
    } finally {
      for (const wake of open.get(this) ?? []) wake();
      open.delete(this);
      unfinished.delete(this);
    }
  }

  #begin({ stack }: Error): void {
    host.begin(this.database);
    this.settings.begin();
    open.set(this, []);
    const problem =
      "a database transaction is still open; end it with COMMIT or ROLLBACK, and until then " +
      "query only through its own client, because the others wait for it";
    unfinished.set(this, Object.assign(new Error(problem), { stack }));
  }
}
