// Sends HTTP requests through wasi:http, several at a time. A response is delivered once it is
// complete, so the event loop sees one event for each request however the bytes arrive. A replay
// therefore reads the clock as often as the recorded run did.

// These are WASI's interfaces; componentize.js says why they have other names at build time.
import { subscribeDuration } from "stub:clocks/monotonic-clock@0.2.11";
import { handle } from "stub:http/outgoing-handler@0.2.11";
import * as http from "stub:http/types@0.2.11";
import { type Pollable, poll } from "stub:io/poll@0.2.11";
import { toBinding } from "../integers.js";
import { needInstance } from "../snapshot.js";
import { binaryOf, fromBinary } from "../text.js";
import { duration, scheduler } from "../timers.ts";
import { type Bytes, concat } from "./bytes.ts";
import { type AbortSignal, unstoppable } from "./events.ts";

/** The number of connections that the host gives an instance. Further requests wait here. */
const MAX_ACTIVE = 8;
/** The most bytes of one read. */
const READ = 65536;
/** Headers that are the host's business. */
const HOST_HEADERS = /^(connection|content-length|host|keep-alive|transfer-encoding)$/;

export interface Outgoing {
  method: string;
  url: string;
  headers: Iterable<[string, string]>;
  body: Bytes | undefined;
}

export interface Incoming {
  status: number;
  headers: [string, string][];
  body: Bytes;
}

/** Work that yields a pollable whenever it has to wait. */
type Steps<T> = Generator<Pollable, T, void>;
/** Registers a resource to be freed when the exchange ends. */
type Own = <T extends Disposable>(resource: T) => T;

/** A failure before the status of the response has arrived. */
class NoResponse extends Error {}

const tagOf = (error: unknown): string | undefined => Object(error).payload?.tag;

function create({ method, url, headers, body }: Outgoing, own: Own): http.OutgoingRequest {
  const [, scheme, authority, path] = /^(https?):\/\/([^/]+)([^#]*)/.exec(url) ?? [];
  if (!scheme) throw new Error("the URL must begin with http:// or https://");
  const fields = own(new http.Fields());
  for (const [name, value] of headers) {
    if (!HOST_HEADERS.test(name)) fields.append(name, fromBinary(value));
  }
  if (body || /^(POST|PUT|PATCH)$/.test(method)) {
    fields.append("content-length", fromBinary(String(body?.length ?? 0)));
  }
  const request = own(new http.OutgoingRequest(fields));
  request.setMethod({ tag: "other", val: method });
  request.setScheme({ tag: scheme.toUpperCase() });
  request.setAuthority(authority);
  request.setPathWithQuery(path);
  return request;
}

function* write(outgoing: http.OutgoingBody, bytes: Uint8Array, own: Own): Steps<void> {
  try {
    if (bytes.length > 0) {
      const stream = own(outgoing.write());
      const writable = own(stream.subscribe());
      for (let at = 0; at < bytes.length;) {
        const room = Number(stream.checkWrite());
        if (room === 0) yield writable;
        else stream.write(bytes.subarray(at, (at += room)));
      }
      stream.flush();
      while (Number(stream.checkWrite()) === 0) yield writable;
      writable[Symbol.dispose]();
      stream[Symbol.dispose]();
    }
    http.OutgoingBody.finish(outgoing, null);
  } catch (error) {
    // The other side has stopped reading: the response, or its error, says why.
    if (tagOf(error) !== "closed") throw error;
  }
}

function* read(response: http.IncomingResponse, own: Own): Steps<Bytes> {
  const stream = own(own(response.consume()).stream());
  const readable = own(stream.subscribe());
  const chunks = [];
  try {
    for (;;) {
      const chunk = stream.read(toBinding(READ));
      if (chunk.length === 0) yield readable;
      else chunks.push(chunk);
    }
  } catch (error) {
    if (tagOf(error) === "closed") return concat(chunks);
    if (tagOf(error) !== "last-operation-failed") throw error;
    const code = http.httpErrorCode(own(Object(error).payload.val));
    throw new Error(code?.tag ?? "the response is incomplete", { cause: error });
  }
}

function* exchange(outgoing: Outgoing): Steps<Incoming> {
  const resources: Disposable[] = [];
  const own: Own = (resource) => {
    resources.push(resource);
    return resource;
  };
  try {
    const request = create(outgoing, own);
    const body = own(request.body());
    const future = own(handle(request, null));
    yield* write(body, outgoing.body ?? new Uint8Array(), own);
    yield own(future.subscribe());
    const result = future.get().val;
    if (result.tag === "err") throw new NoResponse(result.val.tag);
    const response = own(result.val);
    const fields = own(response.headers()).entries();
    const headers = fields.map(([name, value]): [string, string] => [name, binaryOf(value)]);
    return { status: response.status(), headers, body: yield* read(response, own) };
  } finally {
    for (const resource of resources.reverse()) resource[Symbol.dispose]();
  }
}

interface Transfer {
  steps: Steps<Incoming | undefined>;
  resolve(response: Incoming): void;
  reject(error: unknown): void;
}

const queued = new Set<Transfer>();
/** The transfers that have begun, each with the pollable that it waits for. */
const active = new Map<Transfer, Pollable>();

function failure(cause: unknown): TypeError {
  const why = tagOf(cause) ?? Object(cause).message;
  const hint = why === "HTTP-request-denied" ? "; add its origin to grants.http" : "";
  // Libraries such as ky retry only an error with exactly this message.
  if (cause instanceof NoResponse && !hint) return new TypeError("fetch failed", { cause });
  return new TypeError(`fetch failed: ${why}${hint}`);
}

/** Continues a transfer until it has to wait, and returns whether it has ended. */
function advance(transfer: Transfer): boolean {
  try {
    const step = transfer.steps.next();
    if (!step.done) {
      active.set(transfer, step.value);
      return false;
    }
    if (step.value) transfer.resolve(step.value);
  } catch (cause) {
    transfer.reject(failure(cause));
  }
  active.delete(transfer);
  return true;
}

function startQueued(): void {
  for (const transfer of queued) {
    if (active.size >= MAX_ACTIVE) return;
    queued.delete(transfer);
    advance(transfer);
  }
}

scheduler.operations = {
  isPending: () => active.size > 0,
  wait(milliseconds) {
    const timeout = milliseconds === undefined ? [] : [subscribeDuration(duration(milliseconds))];
    try {
      for (;;) {
        const transfers = [...active.keys()];
        const ready = Array.from(poll([...active.values(), ...timeout]));
        if (ready.some((at) => at < transfers.length && advance(transfers[at]))) return true;
        if (ready.includes(transfers.length)) return false;
      }
    } finally {
      timeout[0]?.[Symbol.dispose]();
      startQueued();
    }
  },
};

/** Sends one request. Aborting the signal closes its connection. */
export function send(outgoing: Outgoing, signal: AbortSignal): Promise<Incoming> {
  needInstance();
  scheduler.catchUp();
  signal.throwIfAborted();
  const { promise, resolve, reject } = Promise.withResolvers<Incoming>();
  const transfer: Transfer = { steps: exchange(outgoing), resolve, reject };
  const cancel = (): void => {
    queued.delete(transfer);
    active.delete(transfer);
    transfer.steps.return(undefined);
    reject(signal.reason);
    startQueued();
  };
  signal.addEventListener("abort", unstoppable(cancel));
  queued.add(transfer);
  startQueued();
  return promise.finally(() => signal.removeEventListener("abort", cancel));
}
