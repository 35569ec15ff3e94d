/**
 * The kit for handlers: `import { handler, put } from "oncue"`. `console`, `fetch` and `URL` are
 * globals, and PostgreSQL is in the module "pg". All lengths of time are milliseconds.
 */

import * as exchanges from "oncue:handler/exchanges@0.1.0";
import * as jobs from "oncue:handler/jobs@0.1.0";
import type { OnOwnedMessage } from "oncue:handler/on-owned-message@0.1.0";
import * as queues from "oncue:handler/queues@0.1.0";
import { setExpiring } from "oncue:handler/state-expiry@0.1.0";
import type * as plain from "oncue:handler/types@0.1.0";
import * as settings from "wasi:config/store@0.2.0-rc.1";
import { type Bucket, open } from "wasi:keyvalue/store@0.2.0-draft2";
import { fromJson, toJson } from "./json.ts";
import { copyOptions, inheritedField } from "./options.ts";

/**
 * Makes the module's default export of a function, which may be `async`. When it returns, all that
 * it has put and stored takes effect together. When it throws, nothing does, and the message is
 * tried again unless the error is a {@link Reject}.
 */
export function handler(handle: (message: Message) => void | Promise<void>): OnOwnedMessage {
  return { handle: (message) => handle(new Message(message)) };
}

/** Throws if options are given as a `Map`, whose entries would be ignored. */
function refuseMap(options: unknown): void {
  if (options instanceof Map) {
    throw new TypeError("the options must be an object, not a Map; use Object.fromEntries");
  }
}

/** For a message that can never succeed: it is not tried again, and an operator reads why. */
export class Reject extends Error {
  override name = "Reject";
  protected payload: unknown;

  constructor(reason?: string, options?: { cause?: unknown }) {
    super(reason, options);
    // The entry point formats an object's fields, which `Error` reduces to "[object Object]".
    const isData = Array.isArray(reason) || reason?.toString === Object.prototype.toString;
    this.payload = { tag: "reject", val: isData ? reason : this.message };
  }
}

/** Tries the message again: `after` so long, or else as the queue's `retry` says. */
export class Retry extends Error {
  override name = "Retry";
  protected payload: unknown;

  constructor(reason: string, options: { after?: number } = {}) {
    super(reason);
    refuseMap(options);
    if ("after" in Object(reason) && !(Object(reason) instanceof Error)) {
      reason = "{ after } was taken as the reason, not a delay; use new Retry(reason, { after })";
      this.message = reason;
    }
    const named = typeof options === "object" ? options : { after: options };
    this.payload = { tag: "retry", val: { ...copyOptions(named, ["after"]), reason } };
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

/** Converts the binding's error for a refused call, and returns any other error unchanged. */
function asRefusal(error: unknown): unknown {
  const refused = (error as plain.CallError | null)?.payload;
  return refused && Object.getPrototypeOf(error) === Error.prototype ? new Refusal(refused) : error;
}

function ask<T>(call: () => T): T {
  try {
    return call();
  } catch (error) {
    throw asRefusal(error);
  }
}

/** Everything about a message but its body. Of a repeated property it has the last value. */
export interface Metadata extends Omit<plain.Metadata, "properties"> {
  properties: Record<string, string>;
}

const toMetadata = (about: plain.Metadata): Metadata => ({
  ...about,
  properties: Object.fromEntries(about.properties),
});

/** The message in hand. Its body stays with the host until it is asked for. */
export class Message {
  /** @param plain The same message, for the plain interfaces of `wit/`. */
  constructor(readonly plain: plain.Message) {}

  /** Everything but the body. */
  metadata(): Metadata {
    return toMetadata(this.plain.metadata());
  }

  /** The body. Loops over bytes are slow here: prefer `text` and `json`. */
  bytes(): Uint8Array {
    return this.plain.body();
  }

  /** The body; throws a {@link Reject} if it is not UTF-8. */
  text(): string {
    try {
      return this.plain.text();
    } catch (error) {
      throw asRefusal(error) instanceof Refusal ? new Reject("the body is not UTF-8") : error;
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
  forward(queue: string, options?: never): string {
    if (options !== undefined) throw new TypeError("forward takes no options; use put to set them");
    return ask(() => queues.forward(this.plain, queue));
  }

  /**
   * Puts a reply on the message's reply-to queue, and returns the reply's id. Throws a
   * {@link Reject} if the message has no reply-to.
   */
  reply(value: unknown, options: PutOptions = {}): string {
    refuseMap(options);
    const { replyTo, correlationId, id } = this.plain.metadata();
    if (replyTo === null) throw new Reject("the message has no reply-to queue");
    const all = copyOptions(options, PUT_OPTIONS);
    if (all.correlationId === undefined) all.correlationId = correlationId ?? id;
    return put(replyTo, value, all);
  }
}

const KIT_CLASSES = [[Message, "a message; use its forward, text or json"]] as const;

const stringify = (value: unknown): string => toJson(value, KIT_CLASSES);

function parse<T>(text: string, failure: (why: string) => Error): T {
  try {
    return fromJson(text) as T;
  } catch (error) {
    throw error instanceof SyntaxError ? failure(error.message) : error;
  }
}

/** What may be said about a message to be put. What is left out takes the queue's default. */
export interface PutOptions {
  /** Ties an answer to its question. */
  correlationId?: string | null;
  /** The queue for replies. {@link request} refuses this option. */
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
  /** A repeat within the queue's `idempotency-window` puts nothing. {@link request} refuses it. */
  idempotencyKey?: string | null;
}

const PUT_OPTIONS = Object.keys({
  correlationId: true,
  replyTo: true,
  group: true,
  groupSequence: true,
  priority: true,
  persistent: true,
  contentType: true,
  properties: true,
  delay: true,
  expiry: true,
  idempotencyKey: true,
} satisfies Record<keyof PutOptions, true>) as (keyof PutOptions)[];

function toPairs(properties: NonNullable<PutOptions["properties"]>): [string, string][] {
  if (Symbol.iterator in properties) return [...properties];
  const name = inheritedField(properties);
  if (name === undefined) return Object.entries(properties);
  throw new TypeError(`properties.${name} is inherited or a class getter; pass a plain object`);
}

/** Converts a body and its options to the types of the low-level interface. */
function encode(value: unknown, options: PutOptions): [plain.Content, plain.PutOptions] {
  if (typeof options !== "object") throw new TypeError("the options of a put must be an object");
  refuseMap(options);
  const given = copyOptions(options, PUT_OPTIONS);
  const all = Object.assign(given, { properties: toPairs(given.properties ?? []) });
  if (typeof value === "string") return [{ tag: "text", val: value }, all];
  if (value instanceof ArrayBuffer || ArrayBuffer.isView(value)) {
    return [{ tag: "bytes", val: value as Uint8Array }, all];
  }
  all.contentType ??= "application/json";
  return [{ tag: "text", val: stringify(value) }, all];
}

/**
 * Puts a message to a queue of the manifest's `grants.put`, and returns its id. A string or bytes
 * are the body as they are; any other value is sent as JSON.
 * @throws {Refusal}
 */
export function put(queue: string, value: unknown, options?: PutOptions): string {
  try {
    if (typeof value === "string" && options === undefined) {
      return queues.put(queue, { tag: "text", val: value });
    }
    const encoded = encode(value, options ?? {});
    return queues.put(queue, encoded[0], encoded[1]);
  } catch (error) {
    throw asRefusal(error);
  }
}

/**
 * Publishes a message to an exchange of the manifest's `grants.publish`. Returns the number of
 * queues that get a copy, which is 0 if no binding matches.
 * @throws {Refusal}
 */
export function publish(
  exchange: string,
  routingKey: string,
  value: unknown,
  options: PutOptions = {},
): number {
  return ask(() => exchanges.publish(exchange, routingKey, ...encode(value, options)));
}

/**
 * Puts the next step of a long job. The message starts a new hop count, so the queue's `hop-limit`
 * does not end the chain, and the handler must end it itself.
 * @throws {Refusal}
 */
export function putRestartingHops(queue: string, value: unknown, options: PutOptions = {}): string {
  return ask(() => jobs.putRestartingHops(queue, ...encode(value, options)));
}

/**
 * Sends a request and returns the reply, for which it waits at most `wait` (up to 60 000). The
 * request is put at once, outside the unit of work. A retry finds the first attempt's reply.
 * @throws {TypeError} if `replyTo` or `idempotencyKey` is set, because the host sets both itself.
 * @throws {Refusal} if no reply arrives in time, or for the reasons of {@link put}.
 */
export function request(
  queue: string,
  value: unknown,
  wait: number,
  options: PutOptions = {},
): Message {
  const encoded = ask(() => encode(value, options));
  for (const name of ["replyTo", "idempotencyKey"] as const) {
    if ((encoded[1][name] ?? null) !== null) {
      throw new TypeError(`request takes no ${name}, because the host sets its own; remove it`);
    }
  }
  return new Message(ask(() => queues.request(queue, ...encoded, wait)));
}

/** Selects the message for {@link get}. */
export interface GetOptions {
  /** How long to wait for a message, up to 60 000. The default is not to wait. */
  wait?: number;
  /** Only the message with this id matches. */
  id?: string;
  /** Only a message with this correlation id matches. */
  correlationId?: string;
}

/**
 * Takes a message from the handler's own queue or from a queue of `grants.get`, as part of the unit
 * of work. Without arguments, it reads the handler's own queue. Returns undefined if there is no
 * message, or if the unit should end now.
 * @throws {Refusal}
 */
export function get(...args: [] | [queue: string, options?: GetOptions]): Message | undefined {
  const [queue, options = {}] = args;
  // A missing name, such as an unset config key, must not select the handler's own queue.
  if (args.length > 0 && typeof queue !== "string") {
    throw new TypeError(`queue must be a string, not ${queue}`);
  }
  if (typeof options !== "object") throw new TypeError("the options of a get must be an object");
  refuseMap(options);
  if ("queue" in options) throw new TypeError("pass the queue as the first argument of get");
  const all = copyOptions(options, ["wait", "id", "correlationId"]);
  for (const name of ["id", "correlationId"] as const) {
    // Ignoring the filter would consume an unrelated message.
    if (name in options && (all[name] ?? null) === null) {
      throw new TypeError(`${name} must be a string, not ${all[name]}`);
    }
  }
  const got = ask(() => queues.get({ ...all, queue }));
  return got.tag === "message" ? new Message(got.val) : undefined;
}

/** The number of messages that {@link browse} asks the host for at a time. */
const PAGE = 100;

/**
 * Lists the messages on a queue of `grants.browse` without taking them.
 * @throws {Refusal}
 */
export function* browse(queue: string): Generator<Metadata, void, undefined> {
  let cursor: string | null = null;
  do {
    const page: queues.Page = ask(() => queues.browse(queue, cursor, PAGE));
    yield* page.messages.map(toMetadata);
    cursor = page.next;
  } while (cursor !== null);
}

/** How a value of {@link state} is stored. */
export interface StateOptions {
  /** The key expires after so many milliseconds. Without this, it never expires. */
  ttl?: number;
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
  setText(key: string, text: string, options: StateOptions = {}): void {
    if (typeof options !== "object" || Object.keys(options).some((name) => name !== "ttl")) {
      throw new TypeError("the options of a state key must be { ttl: milliseconds }");
    }
    refuseMap(options);
    const { ttl } = options;
    if (ttl === undefined) withBucket((bucket) => bucket.set(key, text));
    else ask(() => setExpiring(key, text, ttl));
  },

  /** The value of a key that holds JSON, if it is there. `T` is not checked. */
  json<T = unknown>(key: string): T | undefined {
    const text = state.text(key);
    if (text === undefined) return undefined;
    return parse(text, (why) => new Retry(`state key "${key}" is not JSON: ${why}`));
  },

  /** Stores a value as JSON. */
  setJson(key: string, value: unknown, options?: StateOptions): void {
    state.setText(key, toJson(value, KIT_CLASSES, true), options);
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
