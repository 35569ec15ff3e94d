/**
 * PostgreSQL with the API of the package pg: `import { query } from "pg"`. Libraries that import
 * or accept pg, such as Kysely and Drizzle, get this module. All statements run in the transaction
 * that commits with the message, in which a client's BEGIN starts a nested transaction.
 */

import * as host from "oncue:sql/postgres@0.1.0";
import * as parsers from "pg-types";
import { fromJson } from "../json.ts";
import { Session } from "./session.ts";
import { changesOf, mayUseTables, type Settings } from "./settings.ts";
import { commandOf, type Control, controlOf, isTransactionCommand } from "./statement.ts";
import { parameter, textOf } from "./values.ts";

/** Converts the text of a field, given the id of its type. */
export interface TypeParsers {
  getTypeParser(oid: number, format?: "text"): (text: string) => unknown;
}

// pg reads numeric[] as floats, which rounds the result of array_agg(amount). Read it as text[].
const [NUMERIC_ARRAY, TEXT_ARRAY]: number[] = [1231, 1009];
const parseTexts = parsers.getTypeParser(TEXT_ARRAY);
parsers.setTypeParser(NUMERIC_ARRAY, parseTexts);

function parseDocuments(texts: unknown): unknown {
  if (Array.isArray(texts)) return texts.map(parseDocuments);
  return typeof texts === "string" ? fromJson(texts) : null;
}

// pg reads json and jsonb with JSON.parse, which rounds large integers.
const JSON_TYPES: number[] = [114, 3802];
const JSON_ARRAYS: number[] = [199, 3807];
for (const id of JSON_TYPES) parsers.setTypeParser(id, fromJson);
for (const id of JSON_ARRAYS) parsers.setTypeParser(id, (text) => parseDocuments(parseTexts(text)));

/** The parsers that all clients use unless they have their own. */
export const types = { ...parsers };

export interface ClientConfig {
  /** The name of a granted database. It is needed only if the process has several. */
  database?: string;
  types?: TypeParsers;
  /** Is ignored, because the operator sets the size of the host's pool. */
  max?: number;
}

export interface QueryConfig {
  text: string;
  values?: readonly unknown[];
  /** Is ignored, because the host prepares statements as it sees fit. */
  name?: string;
  rowMode?: "array";
  types?: TypeParsers;
}

// oxlint-disable-next-line no-explicit-any -- pg's own default, on which callers rely
export type QueryResultRow = Record<string, any>;

export interface QueryResult<Row = QueryResultRow> {
  /** The kind of statement. Kysely requires this type, although CREATE and others occur too. */
  command: "SELECT" | "INSERT" | "UPDATE" | "DELETE" | "MERGE" | "COMMIT" | "ROLLBACK";
  /** The number of rows that the statement returned or changed. */
  rowCount: number;
  rows: Row[];
  fields: { name: string; dataTypeID: number }[];
}

/** An error that PostgreSQL reported. Later statements fail until a ROLLBACK undoes this one. */
export class DatabaseError extends Error {
  override name = "DatabaseError";
  /** The SQLSTATE, such as 23505 for a unique violation. */
  readonly code: string;
  readonly detail?: string;
  readonly hint?: string;
  readonly table?: string;
  readonly column?: string;
  readonly constraint?: string;

  constructor({ sqlstate, message, ...details }: Pick<host.ServerError, "sqlstate" | "message">) {
    super(message);
    this.code = sqlstate;
    for (const [name, value] of Object.entries(details))
      Reflect.set(this, name, value ?? undefined);
  }
}

/** Converts an error of the host, and gives it the stack of the query that caused it. */
function translate(error: unknown, { stack }: Error): unknown {
  const payload: host.Failure | undefined = Object(error).payload;
  if (payload?.tag === "server") return Object.assign(new DatabaseError(payload.val), { stack });
  return payload ? Object.assign(new Error(payload.val), { code: payload.tag, stack }) : error;
}

function convert(found: host.Rows, { rowMode, types: own = types }: QueryConfig) {
  const fields = found.columns.map(({ name, typeOid }) => ({ name, dataTypeID: typeOid >>> 0 }));
  const parse = fields.map(({ dataTypeID }) =>
    (own as TypeParsers).getTypeParser(dataTypeID, "text"),
  );
  const rows = found.rows.map((row) => {
    const values = row.map(textOf).map((text, at) => (text === null ? null : parse[at](text)));
    if (rowMode === "array") return values;
    return Object.fromEntries(fields.map(({ name }, at) => [name, values[at]]));
  });
  return { fields, rows, rowCount: Number(found.affected) };
}

const unsupportedSetup = (subject: string): TypeError =>
  new TypeError(
    `${subject} are not supported, because settings end with the unit of work; ` +
      "run SET in the handler, or put the settings on the database user",
  );

/** Throws synchronously, because a caller that passes a callback ignores the returned promise. */
function refuseCallback(method: string, callback: unknown): void {
  if (typeof callback === "function") {
    throw new TypeError(`${method} takes no callback here; await its result`);
  }
}

const SETUP_OPTIONS = [
  "binary",
  "options",
  "onConnect",
  "verify",
  "query_timeout",
  "statement_timeout",
  "lock_timeout",
  "idle_in_transaction_session_timeout",
];

function checked(config: ClientConfig): ClientConfig {
  const address = ["connectionString", "host", "port", "user", "password"];
  if (typeof config !== "object" || address.some((name) => Reflect.get(config, name))) {
    throw new TypeError(
      "a handler does not connect to PostgreSQL itself; define the database with " +
        '"oncue database define", grant it, and pass at most { database: NAME }',
    );
  }
  // Ignoring a schema, a role or a timeout would change what statements do.
  const timeouts = Object.keys(config).filter((name) => /^\w+_timeout$/.test(name));
  for (const name of [...SETUP_OPTIONS, ...timeouts]) {
    if (Reflect.get(config, name)) {
      throw unsupportedSetup(`connection options such as "${name}"`);
    }
  }
  return config;
}

/** What a client and a pool have in common. Neither ever emits an event. */
abstract class Queryable {
  readonly options: ClientConfig;
  readonly #session: Session;
  /** The settings of the pool that this client came from. */
  #poolSettings?: Settings;

  constructor(config: ClientConfig = {}) {
    this.options = checked(config);
    this.#session = new Session(config.database);
    this.#session.settings.isPool = this instanceof Pool;
  }

  /** Makes a client expect this pool's settings, as if the pool had reused a connection. */
  protected lendSettings(client: Queryable): void {
    client.#poolSettings = this.#session.settings;
    client.#session.settings.expected = this.#session.settings.expected;
  }

  protected returnSettings(): void {
    if (this.#poolSettings) this.#poolSettings.expected = this.#session.settings.expected;
  }

  /** Runs one statement, whose parameters are written $1, $2 and so on. */
  query<Row = QueryResultRow>(
    statement: string | QueryConfig,
    values?: readonly unknown[],
  ): Promise<QueryResult<Row>>;
  /** @deprecated Throws, because there are no cursors. Libraries require this signature. */
  query(cursor: { read: unknown }): never;
  query(statement: unknown, values?: readonly unknown[], callback?: unknown): Promise<unknown> {
    const given = typeof statement === "string" ? { text: statement } : (statement as QueryConfig);
    if (callback || typeof values === "function" || "submit" in given || Object(given).callback) {
      throw new TypeError("query takes no callback, cursor or stream here; await its result");
    }
    const option = ["binary", "query_timeout"].find((name) => Reflect.get(given, name));
    if (option) throw new TypeError(`the query option "${option}" is not supported; remove it`);
    const { text, rowMode } = given;
    const config = { text, rowMode, types: given.types ?? this.options.types };
    const list = values ?? given.values ?? [];
    if (!Array.isArray(list)) {
      throw new TypeError("the parameters must be an array; write query(text, [value])");
    }
    const parameters = Array.from(list, parameter);
    const origin = new Error();
    return this.#session.enqueue(() => {
      try {
        return this.#run(config, parameters, origin);
      } catch (error) {
        throw translate(error, origin);
      }
    });
  }

  #run(config: QueryConfig, parameters: host.Value[], origin: Error): object {
    if (typeof config.text !== "string") throw new TypeError("the statement must be a string");
    const command = commandOf(config.text);
    const control = controlOf(command, config.text);
    const refusal = isTransactionCommand(command) && this.#refusalOf(command, control);
    if (refusal) throw Object.assign(refusal, { stack: origin.stack });
    if (control) {
      this.#session.control(control, origin);
      return { command: control.toUpperCase(), rowCount: 0, rows: [], fields: [] };
    }
    const { database, settings } = this.#session;
    const changes = changesOf(command, config.text, parameters);
    if (changes.length === 0 || mayUseTables(command, config.text)) settings.check(changes);
    const found = host.query(database, config.text, parameters);
    for (const change of changes) settings.record(change);
    return { command, ...convert(found, config) };
  }

  /** Returns an error if a transaction command could lead to a rollback of another task's work. */
  #refusalOf(command: string, control: Control | undefined): Error | undefined {
    if (this instanceof Pool) {
      return new Error(
        `${command} is refused by pool.query and the shared query function, because a rollback ` +
          "would also undo the statements of other tasks; get a client with pool.connect(), and " +
          "send BEGIN and the whole transaction through that client",
      );
    }
    if (control || this.#session.isInTransaction) return undefined;
    const message = `${command} can only be used in a transaction; send BEGIN on this client first`;
    return new DatabaseError({ sqlstate: "25P01", message });
  }

  /** Rolls back an open transaction, as closing a connection does. */
  end(callback?: never): Promise<void> {
    refuseCallback("end", callback);
    return this.#rollBack();
  }

  async #rollBack(): Promise<void> {
    if (this.#session.isInTransaction) await this.query("ROLLBACK");
  }

  /** Ignores the listener. Throws for the events whose listeners usually prepare a session. */
  on(event: string, _listener: (...values: never[]) => void): this {
    if (event === "notification") throw new TypeError("a handler cannot LISTEN; use a queue");
    if (event === "drain") throw new TypeError('there is no "drain" event; await each query');
    if (/^(connect|acquire|release)$/.test(event)) {
      throw unsupportedSetup(`listeners for the event "${event}"`);
    }
    return this;
  }
}

export class Client extends Queryable {
  /** Does nothing, because the host owns the connection. */
  connect(callback?: never): Promise<this> {
    refuseCallback("connect", callback);
    return Promise.resolve(this);
  }

  /** Returns the client to its pool. With an argument, it also rolls back an open transaction. */
  release(destroy?: boolean | Error): void {
    if (destroy) void this.end();
    else this.returnSettings();
  }
}

export type PoolClient = Client;
export type PoolConfig = ClientConfig;

export class Pool extends Queryable {
  /** Returns a client for a transaction. Other clients wait while that transaction is open. */
  connect(callback?: never): Promise<Client> {
    refuseCallback("connect", callback);
    const client = new Client(this.options);
    this.lendSettings(client);
    return Promise.resolve(client);
  }
}

const shared = new Pool();

/** Runs one statement on the default database. For a transaction, use a client. */
export const query = <Row = QueryResultRow>(
  statement: string | QueryConfig,
  values?: readonly unknown[],
  callback?: never,
): Promise<QueryResult<Row>> => {
  refuseCallback("query", callback);
  return shared.query(statement, values);
};

export default { Client, DatabaseError, Pool, query, types };
