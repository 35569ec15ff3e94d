// The Request class of the Fetch standard.

import { URL } from "../url.js";
import { Body, Content, contentOfBody } from "./body.ts";
import { AbortSignal } from "./events.ts";
import { expose } from "./expose.ts";
import { Headers, type HeadersInit, TOKEN } from "./headers.ts";

/** The options that are only stored, with their defaults. Most have a meaning only in a browser. */
const STORED = {
  cache: "default",
  credentials: "same-origin",
  duplex: "half",
  integrity: "",
  keepalive: false,
  mode: "cors",
  redirect: "follow",
  referrer: "about:client",
  referrerPolicy: "",
};
type Stored = typeof STORED;

export interface RequestInit extends Partial<Stored> {
  method?: string;
  headers?: HeadersInit;
  body?: unknown;
  signal?: AbortSignal | null;
}

const OCTET = "(?:25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)";
/** Matches common URLs that parsing would not change. The parser is slow in an interpreter. */
const NORMAL_URL = new RegExp(
  `^https?://(?:(?:[a-z0-9-]+\\.)*[a-z][a-z0-9-]*|(?:${OCTET}\\.){3}${OCTET})` +
    "(?::(?!80/|443/)(?:[1-9]\\d{0,3}|[1-5]\\d{4}))?/[\\w\\-.~!$&()*+,;=:@%/?]*$",
);

function normalize(url: string): string {
  if (NORMAL_URL.test(url) && !/\/\.|%2e|xn--/i.test(url)) return url;
  const parsed = new URL(url);
  if (parsed.username || parsed.password) {
    throw new TypeError("the URL has credentials; send them in an Authorization header");
  }
  return parsed.href;
}

function checkedMethod(method: string): string {
  if (!TOKEN.test(method)) throw new TypeError(`"${method}" is not a valid HTTP method`);
  return /^(delete|get|head|options|patch|post|put)$/i.test(method) ? method.toUpperCase() : method;
}

export class Request extends Body {
  readonly #url: string;
  readonly #method: string;
  readonly #stored: Stored;
  #signal: AbortSignal | null | undefined;

  declare readonly cache: string;
  declare readonly referrer: string;
  declare readonly redirect: string;
  declare readonly integrity: string;

  static {
    for (const name of Object.keys(STORED) as (keyof Stored)[]) {
      Object.defineProperty(this.prototype, name, {
        get(this: Request) {
          return this.#stored[name];
        },
      });
    }
  }

  constructor(input: unknown, options?: RequestInit | null) {
    const init = options ?? {};
    if (Reflect.get(init, "dispatcher")) throw new TypeError("fetch cannot use a dispatcher here");
    const base = input instanceof Request ? input : undefined;
    const url = base?.url ?? normalize(String(input));
    const method = checkedMethod(init.method ?? base?.method ?? "GET");
    const headers = new Headers(init.headers ?? base?.headers);
    const content = Content.of(init.body, headers) ?? (base && contentOfBody(base)?.transfer());
    if (content && (method === "GET" || method === "HEAD")) {
      throw new TypeError(`a ${method} request cannot have a body`);
    }
    super(headers, content ?? null);
    this.#url = url;
    this.#method = method;
    this.#signal = init.signal === undefined && base ? base.#signal : init.signal;
    this.#stored = { ...(base ? base.#stored : STORED) };
    for (const name in STORED) {
      const value = Reflect.get(init, name);
      if (value !== undefined) Reflect.set(this.#stored, name, value);
    }
    if (!["follow", "manual", "error"].includes(this.redirect)) {
      throw new TypeError(`redirect must be follow, manual or error, not ${this.redirect}`);
    }
  }

  get url(): string {
    return this.#url;
  }

  get method(): string {
    return this.#method;
  }

  get signal(): AbortSignal {
    return (this.#signal ??= new AbortSignal());
  }

  clone(): Request {
    return new Request(this, { method: this.method, body: contentOfBody(this)?.clone() });
  }
}

expose({ Request });
