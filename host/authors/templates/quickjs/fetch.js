// A small `fetch` over wasi:http: whole bodies, one request at a time, no redirect followed.
// The manifest names the origins that may be asked: `http` under [process.grants].

// This is wasi:http; componentize.js says why it has another name at build time.
import { handle } from "stub:http/outgoing-handler@0.2.11";
import { Fields, OutgoingBody, OutgoingRequest, RequestOptions } from "stub:http/types@0.2.11";
import { toBinding } from "./integers.js";
import { NANOSECONDS_PER_MILLISECOND, catchUpWithTimers, elapsed, waitFor } from "./loop.js";
import { Promise } from "./promise.js";
import { needInstance } from "./snapshot.js";
import { TextDecoder, TextEncoder, bytesOf } from "./text.js";
import { milliseconds } from "./values.js";

/** The most bytes of one blocking write, as WASI has it, and of one read. */
const WRITE = 4096;
const READ = 65536;
/** Headers that are the host's business. */
const HOST_HEADERS = /^(connection|keep-alive|transfer-encoding)$/i;
const COMPRESSED = /gzip|deflate|br|zstd|compress/i;

const encode = (text) => new TextEncoder().encode(text);
const decode = (bytes) => new TextDecoder().decode(bytes);

/** Only time can end a request, since nothing else runs meanwhile. */
export class AbortSignal {
  static timeout(delay) {
    const due = elapsed() + Number(milliseconds(delay, "timeout"));
    return Object.assign(new AbortSignal(), { due });
  }

  get aborted() {
    return elapsed() >= this.due;
  }

  throwIfAborted() {
    if (this.aborted) throw new DOMException("the operation timed out", "TimeoutError");
  }
}

/** Gives the connection, the first byte and each pause the time that a signal has left. */
function timeouts(signal, own) {
  if (!(signal instanceof AbortSignal)) throw new Error("signal must be AbortSignal.timeout(ms)");
  const left = toBinding(Math.ceil((signal.due - elapsed()) * NANOSECONDS_PER_MILLISECOND));
  signal.throwIfAborted();
  const options = own(new RequestOptions());
  options.setConnectTimeout(left);
  options.setFirstByteTimeout(left);
  options.setBetweenBytesTimeout(left);
  return options;
}

export function fetch(url, options = {}) {
  needInstance();
  catchUpWithTimers();
  return new Promise((resolve) => {
    const handles = [];
    const own = (resource) => handles[handles.push(resource) - 1];
    try {
      resolve(receive(send(String(url), options, own), options.signal, own));
    } catch (cause) {
      options.signal?.throwIfAborted?.();
      const why = cause.payload?.tag ?? cause.message;
      const cure = why === "HTTP-request-denied" ? "; add its origin to grants.http" : "";
      throw new TypeError(`fetch failed: ${why}${cure}`, { cause });
    } finally {
      for (const resource of handles.reverse()) resource[Symbol.dispose]();
    }
  });
}

function send(url, { method = "GET", headers = {}, body = null, signal, ...unknown }, own) {
  const [option] = Object.keys(unknown);
  if (option) throw new Error(`it takes method, headers, body and signal here, not ${option}`);
  const [, scheme, authority, path] = /^(https?):\/\/([^/?#]+)\/?([^#]*)/i.exec(url) ?? [];
  if (!scheme) throw new Error("the URL must begin with http:// or https:// and a host");
  const isForm = body?.[Symbol.toStringTag] === "URLSearchParams";
  const isText = isForm || typeof body === "string";
  const bytes = isText || body === null ? encode(body ?? "") : bytesOf(body);

  const fields = own(new Fields());
  const pairs = Symbol.iterator in headers ? headers : Object.entries(headers);
  for (const [name, value] of pairs) {
    if (!HOST_HEADERS.test(name)) fields.append(name, encode(value));
  }
  if (body !== null || /^(post|put|patch)$/i.test(method)) {
    fields.set("content-length", [encode(bytes.length)]);
  }
  if (isText && !fields.has("content-type")) {
    const type = isForm ? "application/x-www-form-urlencoded" : "text/plain";
    fields.append("content-type", encode(`${type};charset=UTF-8`));
  }
  const request = own(new OutgoingRequest(fields));
  request.setMethod({ tag: "other", val: method.toUpperCase() });
  request.setScheme({ tag: scheme.toUpperCase() });
  request.setAuthority(authority);
  request.setPathWithQuery(`/${path.replace(/[^!-~]+|["<>]/g, encodeURI)}`);

  const outgoing = own(request.body());
  const future = own(handle(request, signal ? timeouts(signal, own) : null));
  const stream = own(outgoing.write());
  try {
    for (let at = 0; at < bytes.length; at += WRITE) {
      stream.blockingWriteAndFlush(bytes.subarray(at, at + WRITE));
    }
    stream[Symbol.dispose]();
    OutgoingBody.finish(outgoing, null);
  } catch (error) {
    // The other side has stopped reading: the response, or its error, says why.
    if (error.payload?.tag !== "closed") throw error;
  }
  return future;
}

function receive(future, signal, own) {
  waitFor(future.subscribe());
  const result = future.get().val;
  if (result.tag === "err") throw new Error(result.val.tag);
  const response = own(result.val);
  const fields = own(response.headers()).entries();
  const bytes = readAll(own(own(response.consume()).stream()), signal);
  const status = response.status();
  const get = (wanted) => {
    const found = fields.filter(([name]) => name === wanted.toLowerCase());
    return found.length === 0 ? null : found.map(([, value]) => decode(value)).join(", ");
  };
  const text = () => {
    const encoding = get("content-encoding") ?? "";
    if (bytes.length === 0 || !COMPRESSED.test(encoding)) return decode(bytes);
    throw new TypeError(`the body is packed (${encoding}); drop accept-encoding or unpack bytes()`);
  };
  const body = Promise.resolve(bytes);
  return {
    status,
    ok: status >= 200 && status < 300,
    headers: { get, has: (name) => get(name) !== null },
    bytes: () => body,
    arrayBuffer: () => Promise.resolve(bytes.buffer),
    text: () => body.then(text),
    json: () => body.then(text).then(JSON.parse),
  };
}

function readAll(stream, signal) {
  const chunks = [];
  try {
    for (;;) {
      chunks.push(stream.blockingRead(toBinding(READ)));
      signal?.throwIfAborted();
    }
  } catch (error) {
    if (error.payload?.tag !== "closed") throw error;
  }
  const bytes = new Uint8Array(chunks.reduce((sum, chunk) => sum + chunk.length, 0));
  let at = 0;
  for (const chunk of chunks) {
    bytes.set(chunk, at);
    at += chunk.length;
  }
  return bytes;
}
