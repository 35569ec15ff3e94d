// Detects that a client's setting no longer applies, because another client has overwritten it in
// the session that they share, or because its unit of work has ended. Only statements and their
// parameters are read, so a change inside a stored function goes unnoticed.

import { unit } from "oncue:kit/loop";
import type { Value } from "oncue:sql/postgres@0.1.0";
import { tokens } from "./statement.ts";
import { textOf } from "./values.ts";

/** A setting's value. It is empty after a reset, and a unique symbol if it is unknown. */
type Setting = string | symbol;
type Change = { name: string; value: Setting; isLocal?: boolean };

/** The name of a setting that cannot be identified, and so may be any setting. */
const UNKNOWN = "*";
/** Replaces the value of a setting that the host has reset. */
const EXPIRED = Symbol();
const SET = /^\w+ (?:(local|session) )?([\w."]+) ?(?:=|to\b|zone\b)?(.*)/is;
const SET_CONFIG = /\bset_config"?\s*(?:\(|(?=--|\/\*))/gi;
const CONSTANT = /^(?:'([^']*)'|\$(\d+)|(true|false))(?:::\w+)?$/i;
const ALIASES: Record<string, string> = {
  schema: "search_path",
  session_authorization: "authorization",
  time: "timezone",
};

/** The latest change of each setting in each database, with the most recent change last. */
let latest: (Change & { database: string | undefined })[] = [];
let latestUnit = unit.number;

function toChange(written = UNKNOWN, value: Setting = Symbol(), isLocal = false): Change {
  const name = written.toLowerCase().replaceAll('"', "");
  if (name === "role" && /^none$/i.test(String(value))) value = "";
  if (name === UNKNOWN) value = Symbol();
  return { name: ALIASES[name] ?? name, value, isLocal: isLocal || name === "transaction" };
}

/** Splits the text that follows a call's opening parenthesis. */
function argumentsOf(text: string): string[] {
  const found = [""];
  let depth = 0;
  for (const token of tokens(text)) {
    if (token === "(") depth++;
    if (token === ")" && depth-- === 0) return found;
    if (token === "," && depth === 0) found.push("");
    else found[found.length - 1] += token;
  }
  return [];
}

/** Returns the value of a literal or a parameter, or undefined for any other expression. */
function constantOf(argument: string, parameters: Value[]): string | undefined {
  const [, literal, number, word] = CONSTANT.exec(argument) ?? [];
  const parameter = parameters[Number(number) - 1];
  return parameter ? (textOf(parameter) ?? "") : (literal ?? word);
}

/** Returns the settings that a statement changes. */
export function changesOf(command: string, text: string, parameters: Value[]): Change[] {
  if (command === "SET" || command === "RESET") {
    const words = [...tokens(text)].join(" ").replaceAll(" . ", ".");
    const [, scope, name, rest] = SET.exec(words) ?? [];
    const value = rest?.replace(/^ ?DEFAULT$|^[\s']+|[\s']+$/g, "");
    return name === "CONSTRAINTS" ? [] : [toChange(name, value, scope === "LOCAL")];
  }
  const changes = Array.from(text.matchAll(SET_CONFIG), (call) => {
    const found = argumentsOf(text.slice(call.index + call[0].length));
    if (found.length !== 3) return toChange();
    const [name, value, local = ""] = found.map((it) => constantOf(it, parameters));
    return toChange(name, value, /^(true|t|on)$/i.test(local));
  });
  if (command === "DO" && /\b(re)?set\b/i.test(text)) changes.push(toChange(UNKNOWN, "", true));
  return changes;
}

/** Returns whether a statement that changes settings may also read or write a table. */
export const mayUseTables = (command: string, text: string): boolean =>
  command === "SELECT" ? [...tokens(text)].includes("FROM") : !/^(RE)?SET$/.test(command);

/** The settings that one client or pool has made. */
export class Settings {
  /** A pool forgets expired settings, as if it had replaced its connections. */
  isPool = false;
  #unit = unit.number;
  #expected: Readonly<Record<string, Setting>> = {};
  #saved = { expected: this.#expected, shared: latest };

  constructor(readonly database: string | undefined) {}

  /** Marks the settings of earlier units of work as expired, because the host has reset them. */
  #expire(): void {
    if (latestUnit !== unit.number) [latestUnit, latest] = [unit.number, []];
    if (this.#unit === unit.number) return;
    this.#unit = unit.number;
    const lost = Object.entries(this.#expected).filter(([, value]) => !this.isPool && value !== "");
    this.#expected = Object.fromEntries(lost.map(([name]) => [name, EXPIRED]));
    this.#saved = { expected: this.#expected, shared: [] };
  }

  get expected(): Readonly<Record<string, Setting>> {
    this.#expire();
    return this.#expected;
  }

  set expected(values) {
    this.#expire();
    const current = Object.entries(values).filter(([, value]) => value !== EXPIRED);
    this.#expected = this.isPool ? Object.fromEntries(current) : values;
  }

  #shared(): typeof latest {
    this.#expire();
    const own = this.database;
    return latest.filter(({ database = own }) => own === undefined || database === own);
  }

  /** Throws if one of these settings no longer applies, unless it is about to be changed. */
  check(changes: Change[]): void {
    for (const [name, value] of Object.entries(this.expected)) {
      if (changes.some((it) => it.name === name)) continue;
      if (value === EXPIRED) {
        throw new Error(
          `this client's setting "${name}" ended with an earlier unit of work; ` +
            "set it again for each message, or use a new client",
        );
      }
      const actual = this.#shared().filter((it) => it.name === name);
      if (actual.pop()?.value === value) continue;
      throw new Error(
        `another client has changed the setting "${name}", and all clients of a database share ` +
          "one session; set it again on this client. If the two use different databases, " +
          "pass { database: NAME } to both",
      );
    }
  }

  record({ name, value, isLocal }: Change): void {
    if (name === "authorization") this.record({ name: "role", value: "", isLocal });
    const actual = new Map(this.#shared().map((it) => [it.name, it.value]));
    if (name === "all") {
      // RESET ALL keeps the role and the session authorization.
      const names = [...actual.keys(), ...Object.keys(this.expected)];
      const reset = names.filter((it) => !/^(role|authorization)$/.test(it));
      return reset.forEach((it) => this.#publish(it, "", true));
    }
    // Other clients can no longer rely on a setting that this change may have affected.
    for (const [other, before] of actual) {
      if (name !== other && name !== UNKNOWN && other !== UNKNOWN) continue;
      this.#publish(other, Symbol(), before !== "" && this.expected[other] === before);
      if (before === "" && this.expected[other] === "") this.#forget(other);
    }
    if (!isLocal) this.#publish(name, value, true);
  }

  #forget(name: string): void {
    this.expected = Object.fromEntries(Object.entries(this.expected).filter(([it]) => it !== name));
  }

  #publish(name: string, value: Setting, isExpected: boolean): void {
    latest = latest.filter((it) => it.name !== name || it.database !== this.database);
    latest.push({ name, value, database: this.database });
    if (isExpected) this.expected = { ...this.expected, [name]: value };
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
