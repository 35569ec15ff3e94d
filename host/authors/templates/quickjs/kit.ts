/**
 * The kit for handlers: `import { handler, put } from "oncue"`. `console`, `fetch` and `URL` are
 * globals. All lengths of time are milliseconds.
 */

import type { OnOwnedMessage } from "oncue:handler/on-owned-message@0.1.0";
import * as queues from "oncue:handler/queues@0.1.0";
import type * as plain from "oncue:handler/types@0.1.0";
import * as settings from "wasi:config/store@0.2.0-rc.1";
import { type Bucket, open } from "wasi:keyvalue/store@0.2.0-draft2";

/**
 * Makes the module's default export of a function, which may be `async`. When it returns, all that
 * it has put and stored takes effect together. When it throws, nothing does, and the message is
 * tried again unless the error is a {@link Reject}.
 */
export function handler(handle: (message: Message) => void | Promise<void>): OnOwnedMessage {
  return { handle: (message) => handle(new Message(message)) };
}

/** For a message that can never succeed: it is not tried again, and an operator reads why. */
export class Reject extends Error {
  override name = "Reject";
  protected payload = { tag: "reject", val: this.message };
}

/** Tries the message again: `after` so long, or else as the queue's `retry` says. */
export class Retry extends Error {
  override name = "Retry";
  protected payload: unknown;

  constructor(reason: string, options: { after?: number } = {}) {
    super(reason);
    const named = typeof options === "object" ? options : { after: options };
    this.payload = { tag: "retry", val: { ...named, reason } };
  }
}

/** Not now: the message comes again after so long, and no attempt is counted. */
export class Defer extends Error {
  override name = "Defer";
  protected payload: unknown;

  constructor(after: number) {
    super(`deferred for ${after} ms`);
    this.payload = { tag: "defer", val: after };
  }
}

/** A call that the host refused, in its own sentence. Uncaught, it is a retry. */
export class Refusal extends Retry {
  override name = "Refusal";
  readonly code: plain.RefusedCall["tag"];

  constructor(refused: plain.RefusedCall) {
    super("val" in refused ? refused.val : refused.tag);
    this.code = refused.tag;
  }
}

function ask<T>(call: () => T): T {
  try {
    return call();
  } catch (error) {
    const refused = (error as plain.CallError | null)?.payload;
    throw refused && Object.getPrototypeOf(error) === Error.prototype
      ? new Refusal(refused)
      : error;
  }
}

/** Everything about a message but its body. Of a repeated property it has the last value. */
export interface Metadata extends Omit<plain.Metadata, "properties"> {
  properties: Record<string, string>;
}

/** The message in hand. Its body stays with the host until it is asked for. */
export class Message {
  /** @param plain The same message, for the plain interfaces of `wit/`. */
  constructor(readonly plain: plain.Message) {}

  /** Everything but the body. */
  metadata(): Metadata {
    const about = this.plain.metadata();
    return { ...about, properties: Object.fromEntries(about.properties) };
  }

  /** The body. Loops over bytes are slow here: prefer `text` and `json`. */
  bytes(): Uint8Array {
    return this.plain.body();
  }

  /** The body; throws a {@link Reject} if it is not UTF-8. */
  text(): string {
    try {
      return ask(() => this.plain.text());
    } catch (error) {
      throw error instanceof Refusal ? new Reject("the body is not UTF-8") : error;
    }
  }

  /**
   * The parsed body; throws a {@link Reject} if it is not JSON. `T` is not checked. Whole numbers
   * from 2^53 are `bigint`.
   */
  json<T = unknown>(): T {
    const text = this.text();
    const json = text.startsWith("\ufeff") ? text.slice(1) : text;
    return parse(json, (why) => new Reject(`the body is not JSON: ${why}`));
  }

  /** Puts it on to another queue as it is, without reading the body. Returns the new id. */
  forward(queue: string): string {
    return ask(() => queues.forward(this.plain, queue));
  }
}

/** Keeps every digit of a whole number that a `number` would round. */
function exact(_key: string, value: unknown, context?: { source?: string }): unknown {
  if (typeof value !== "number" || Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value;
  const source = context?.source ?? "";
  return /^-?\d+$/.test(source) ? BigInt(source) : value;
}

function parse<T>(text: string, failure: (why: string) => Error): T {
  try {
    return /\d{16}/.test(text) ? JSON.parse(text, exact) : JSON.parse(text);
  } catch (error) {
    throw error instanceof SyntaxError ? failure(error.message) : error;
  }
}

/** What `JSON.stringify` would silently turn into `{}`, each with the cure. */
const NOT_JSON = [
  [Promise, "a promise; await it"],
  [Map, "a Map; use Object.fromEntries"],
  [Set, "a Set; use Array.from"],
  [ArrayBuffer, "an ArrayBuffer; encode it as text"],
  [Error, "an error; use its message"],
  [Message, "a message; use its forward, text or json"],
] as const;

const { rawJSON } = JSON as JSON & { rawJSON(text: string): unknown };

function stringify(value: unknown): string {
  const refuse = (what: unknown): never => {
    throw new TypeError(`JSON cannot hold ${what}`);
  };
  const checked = function (this: Record<string, unknown>, key: string, part: unknown) {
    if (typeof part === "bigint") return rawJSON(String(part));
    if (part === null && this[key] instanceof Date) refuse(`an invalid date (at "${key}")`);
    if (typeof part === "number" && !Number.isFinite(part)) refuse(`${part} (at "${key}")`);
    if (typeof part === "object") {
      for (const [kind, what] of NOT_JSON) if (part instanceof kind) refuse(what);
    }
    return part;
  };
  return JSON.stringify(value, checked) ?? refuse(typeof value);
}

/** What may be said about a message to be put. What is left out takes the queue's default. */
export interface PutOptions {
  /** Ties an answer to its question. */
  correlationId?: string | null;
  /** The queue for answers. */
  replyTo?: string | null;
  /** Its members are handled in order, one at a time. */
  group?: string | null;
  /** A position in the group, for the reader's information. */
  groupSequence?: number | null;
  /** From 0 to 9; higher ones are got first. */
  priority?: number | null;
  /** Whether it survives a restart. */
  persistent?: boolean | null;
  /** The media type of the body. */
  contentType?: string | null;
  /** Names and values of your own. */
  properties?: Record<string, string> | Iterable<[string, string]>;
  /** Milliseconds from the commit until it may be got. */
  delay?: number | null;
  /** Milliseconds from the commit until it is dropped. */
  expiry?: number | null;
  /** A repeat within the queue's `idempotency-window` puts nothing. */
  idempotencyKey?: string | null;
}

/**
 * Puts a message to a queue of the manifest's `grants.put`, and returns its id. A string or bytes
 * are the body as they are; any other value is sent as JSON.
 * @throws {Refusal}
 */
export function put(queue: string, value: unknown, options: PutOptions = {}): string {
  if (typeof options !== "object") throw new TypeError("the options of a put must be an object");
  const pairs = options.properties ?? [];
  const properties = Symbol.iterator in pairs ? [...pairs] : Object.entries(pairs);
  const all = { ...options, properties };
  let content: plain.Content;
  if (typeof value === "string") {
    content = { tag: "text", val: value };
  } else if (value instanceof ArrayBuffer || ArrayBuffer.isView(value)) {
    content = { tag: "bytes", val: value as Uint8Array };
  } else {
    content = { tag: "text", val: stringify(value) };
    all.contentType ??= "application/json";
  }
  return ask(() => queues.put(queue, content, all));
}

function withBucket<T>(use: (bucket: Bucket) => T): T {
  const bucket = ask(() => open("default"));
  try {
    return ask(() => use(bucket));
  } finally {
    bucket[Symbol.dispose]();
  }
}

/** Values kept between messages, for all versions of a plugin. Changes commit with the message. */
export const state = {
  /** The text of a key, if it is there. */
  text(key: string): string | undefined {
    const bytes = withBucket((bucket) => bucket.get(key));
    if (!bytes) return undefined;
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  },

  /** Stores a text. */
  setText(key: string, text: string): void {
    withBucket((bucket) => bucket.set(key, text));
  },

  /** The value of a key that holds JSON, if it is there. `T` is not checked. */
  json<T = unknown>(key: string): T | undefined {
    const text = state.text(key);
    if (text === undefined) return undefined;
    return parse(text, (why) => new Retry(`state key "${key}" is not JSON: ${why}`));
  },

  /** Stores a value as JSON. */
  setJson(key: string, value: unknown): void {
    state.setText(key, stringify(value));
  },

  /** Removes a key, if it is there. */
  delete(key: string): void {
    withBucket((bucket) => bucket.delete(key));
  },
};

/** A value of the manifest's `[process.config]`, or a granted secret. */
export function config(name: string): string | undefined {
  return ask(() => settings.get(name)) ?? undefined;
}
