// The Headers class of the Fetch standard.

import { expose } from "./expose.ts";

/** A method or the name of a header. */
export const TOKEN = /^[!#$%&'*+.^_`|~\w-]+$/;

export type HeadersInit = Iterable<Iterable<string>> | Record<string, string>;

function checkedName(name: string): string {
  if (!TOKEN.test(name)) throw new TypeError(`"${name}" is not a valid name for a header`);
  return String(name).toLowerCase();
}

function checkedValue(name: string, value: string): string {
  const trimmed = String(value).replace(/^[\t\n\r ]+|[\t\n\r ]+$/g, "");
  // The value may be a credential, so the error does not quote it.
  if (/[\r\n\u0100-\uffff]/.test(trimmed) || trimmed.includes("\0")) {
    throw new TypeError(`the header "${name}" has a line break or a character beyond Latin-1`);
  }
  return trimmed;
}

/** Removes all but the first value of a header, whose name must be in lower case. */
export let keepFirstValue: (headers: Headers, name: string) => void;

export class Headers {
  readonly #values = new Map<string, string[]>();

  static {
    keepFirstValue = (headers, name) => void headers.#values.get(name)?.splice(1);
  }

  constructor(init: HeadersInit = []) {
    if (init instanceof Headers) {
      for (const [name, values] of init.#values) this.#values.set(name, values.slice());
      return;
    }
    for (const pair of Symbol.iterator in init ? init : Object.entries(init)) {
      const parts = typeof pair === "string" ? [] : [...pair];
      if (parts.length !== 2) throw new TypeError("a header must be a pair of name and value");
      this.append(parts[0], parts[1]);
    }
  }

  append(name: string, value: string): void {
    const key = checkedName(name);
    this.#values.set(key, [...(this.#values.get(key) ?? []), checkedValue(name, value)]);
  }

  set(name: string, value: string): void {
    this.#values.set(checkedName(name), [checkedValue(name, value)]);
  }

  delete(name: string): void {
    this.#values.delete(checkedName(name));
  }

  get(name: string): string | null {
    const key = checkedName(name);
    return this.#values.get(key)?.join(key === "cookie" ? "; " : ", ") ?? null;
  }

  getSetCookie(): string[] {
    return this.#values.get("set-cookie")?.slice() ?? [];
  }

  has(name: string): boolean {
    return this.#values.has(checkedName(name));
  }

  forEach(visit: (value: string, name: string, headers: this) => void, receiver?: unknown): void {
    for (const [name, value] of this) visit.call(receiver, value, name, this);
  }

  entries(): IteratorObject<[string, string]> {
    const pairs = (name: string): [string, string][] =>
      name === "set-cookie"
        ? this.getSetCookie().map((value) => [name, value])
        : [[name, this.get(name) ?? ""]];
    return [...this.#values.keys()].sort().flatMap(pairs).values();
  }

  keys(): IteratorObject<string> {
    return this.entries().map(([name]) => name);
  }

  values(): IteratorObject<string> {
    return this.entries().map(([, value]) => value);
  }

  [Symbol.iterator](): IteratorObject<[string, string]> {
    return this.entries();
  }
}

expose({ Headers });
