// Detects that one client has overwritten another's setting in the session that they share. Only
// the text of statements is read, so a change inside a stored function goes unnoticed.

import { unit } from "oncue:kit/loop";
import type { Value } from "oncue:sql/postgres@0.1.0";
import { tokens } from "./statement.ts";
import { textOf } from "./values.ts";

type Change = { name: string; value: string };

const SET = /^\w+ (?:session )?(?!local |constraints )([\w."]+) ?(?:=|to\b|zone\b)?(.*)/is;
const SET_CONFIG = /set_config\s*\(\W*([\w.]+)[^,]*,((?:(?!set_config).)*?),\s*false\s*\)/gis;
const ALIASES: Record<string, string> = { schema: "search_path", time: "timezone" };

/** The latest change of each setting in each database, with the most recent change last. */
let latest: (Change & { database: string | undefined })[] = [];
let latestUnit = unit.number;

function toChange([, written, value]: string[]): Change {
  const name = written.toLowerCase().replaceAll('"', "");
  return { name: ALIASES[name] ?? name, value: value.replace(/^[\s']+|[\s']+$/g, "") };
}

/** Returns the session settings that a statement changes. RESET gives an empty value. */
export function changesOf(command: string, text: string, parameters: Value[]): Change[] {
  if (command === "SET" || command === "RESET") {
    const found = SET.exec([...tokens(text)].join(" ").replaceAll(" . ", "."));
    return found ? [toChange(found)] : [];
  }
  if (!/set_config/i.test(text)) return [];
  const values = parameters.map(textOf);
  const filled = text.replace(/\$(\d+)/g, (_, number) => values[number - 1] ?? "");
  return Array.from(filled.matchAll(SET_CONFIG), toChange);
}

/** The settings that one client or pool has made. */
export class Settings {
  #unit = unit.number;
  #expected: Readonly<Record<string, string>> = {};
  #saved = { expected: this.#expected, shared: latest };

  constructor(readonly database: string | undefined) {}

  /** Discards the records of earlier units of work, whose settings the host has reset. */
  #expire(): void {
    if (latestUnit !== unit.number) [latestUnit, latest] = [unit.number, []];
    if (this.#unit === unit.number) return;
    this.#unit = unit.number;
    this.#expected = {};
    this.#saved = { expected: {}, shared: [] };
  }

  get expected(): Readonly<Record<string, string>> {
    this.#expire();
    return this.#expected;
  }

  set expected(values) {
    this.#expire();
    this.#expected = values;
  }

  #shared(): typeof latest {
    this.#expire();
    const own = this.database;
    return latest.filter(({ database = own }) => own === undefined || database === own);
  }

  /** Throws if another client has changed one of these settings. */
  check(): void {
    for (const [name, value] of Object.entries(this.expected)) {
      const actual = this.#shared().filter((it) => it.name === name);
      if (actual.pop()?.value === value) continue;
      throw new Error(
        `another client has changed the setting "${name}", and all clients of a database share ` +
          "one session; set it again on this client. If the two use different databases, " +
          "pass { database: NAME } to both",
      );
    }
  }

  record({ name, value }: Change): void {
    this.#expire();
    if (name === "all") {
      // RESET ALL keeps the role and the session authorization.
      const reset = this.#shared().filter((it) => !/^(role|authorization)$/.test(it.name));
      return reset.forEach((it) => this.record({ name: it.name, value: "" }));
    }
    latest = latest.filter((it) => it.name !== name || it.database !== this.database);
    latest.push({ name, value, database: this.database });
    this.expected = { ...this.expected, [name]: value };
  }

  begin(): void {
    this.#saved = { expected: this.expected, shared: this.#shared() };
  }

  rollback(): void {
    const undone = this.#shared();
    latest = [...latest.filter((it) => !undone.includes(it)), ...this.#saved.shared];
    this.expected = this.#saved.expected;
  }
}
