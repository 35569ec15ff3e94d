// `fetch` as Node has it, with redirects and compressed responses. The host checks each request,
// including the target of a redirect, against `http` under [process.grants].

import { needInstance } from "../snapshot.js";
import { URL } from "../url.js";
import { Content, contentOfBody } from "./body.ts";
import { type Bytes, decode } from "./bytes.ts";
import { gunzip, inflate } from "./compression.ts";
import { Headers, keepFirstValue } from "./headers.ts";
import { Request, type RequestInit } from "./request.ts";
import { REDIRECTS, Response, WITHOUT_BODY, withFacts } from "./response.ts";
import { type Outgoing, send } from "./transport.ts";

const MAX_REDIRECTS = 20;
const BODY_HEADERS = ["content-encoding", "content-language", "content-location", "content-type"];
const CREDENTIALS = ["authorization", "cookie", "proxy-authorization"];

type Hop = Outgoing & { headers: Headers };

/** The options of axios that standard `fetch` cannot express. build/axios.js passes them. */
interface Hooks {
  keepCompressed?: boolean;
  /** The response headers of which only the first value is kept. */
  singleValued?: string[];
  /** Is called before a redirect is followed, and may change the headers or throw. */
  onRedirect?(headers: Headers, count: number, isCrossOrigin: boolean): void;
}
type Options = RequestInit & { oncueHooks?: Hooks };

const isCrossOrigin = (from: string, to: string) => new URL(from).origin !== new URL(to).origin;

/** Returns the request that a redirect asks for. */
function redirected({ method, url, headers, body }: Hop, status: number, location: string): Hop {
  // A header's value has one character for each byte, and browsers read this one as UTF-8.
  const target = new URL(decode(Uint8Array.from(location, (it) => it.charCodeAt(0))), url);
  const next = { method, url: target.href, headers: new Headers(headers), body };
  if (target.origin !== new URL(url).origin) {
    for (const name of CREDENTIALS) next.headers.delete(name);
  }
  if (status === 303 ? method === "HEAD" : status > 303 || method !== "POST") return next;
  for (const name of BODY_HEADERS) next.headers.delete(name);
  return { ...next, method: "GET", body: undefined };
}

function decompress(body: Bytes, encodings: string): Bytes {
  let bytes = body;
  for (const encoding of encodings
    .toLowerCase()
    .split(/\s*,\s*/)
    .reverse()) {
    if (bytes.length === 0 || !/^(x-)?(gzip|deflate|br|zstd|compress)$/.test(encoding)) continue;
    try {
      if (!/gzip|deflate/.test(encoding)) throw new Error("only gzip and deflate are supported");
      bytes = (encoding === "deflate" ? inflate : gunzip)(bytes) as Bytes;
    } catch (cause) {
      throw new TypeError(
        `the body is compressed (${encoding}) and cannot be decompressed: ` +
          `${(cause as Error).message}; send the header "Accept-Encoding: identity"`,
        { cause },
      );
    }
  }
  return bytes.slice();
}

/** Refuses a stream that has ended early, which the server would take for the whole body. */
function requireComplete({ headers, body }: Hop): void {
  const [length, declared] = [body?.length ?? 0, Number(headers.get("content-length"))];
  if (length < declared) {
    throw new TypeError(
      `the body has ${length} of the ${declared} bytes that Content-Length declares; ` +
        "correct the header, or create a new stream for each attempt",
    );
  }
}

/** Passes the `cache` option on to proxies, which could otherwise return a stale response. */
function addCacheHeaders({ cache, headers }: Request): void {
  if (!/^(no-cache|no-store|reload)$/.test(cache)) return;
  const control = cache === "no-cache" ? "max-age=0" : "no-cache";
  if (!headers.has("cache-control")) headers.set("cache-control", control);
  if (cache !== "no-cache" && !headers.has("pragma")) headers.set("pragma", "no-cache");
}

async function follow(request: Request, hooks: Hooks = {}): Promise<Response> {
  if (request.integrity) throw new TypeError("fetch does not check integrity here; use subtle");
  if (!/^(about:client)?$/.test(request.referrer)) {
    throw new TypeError("fetch has no referrer option here; set the header Referer");
  }
  addCacheHeaders(request);
  const content = contentOfBody(request);
  const { method, url, signal } = request;
  let hop: Hop = { method, url, headers: request.headers, body: undefined };
  if (content) hop.body = await content.read();
  if (content?.isFromStream) requireComplete(hop);
  for (let redirects = 0; ; redirects++) {
    const { status, headers: fields, body } = await send(hop, signal);
    const headers = new Headers(fields);
    for (const name of hooks.singleValued ?? []) keepFirstValue(headers, name);
    const location = REDIRECTS.includes(status) ? headers.get("location") : null;
    if (location === null || request.redirect === "manual") {
      const encodings = hooks.keepCompressed ? "" : (headers.get("content-encoding") ?? "");
      const hasBody = hop.method !== "HEAD" && !WITHOUT_BODY.includes(status);
      const received = hasBody ? new Content(() => decompress(body, encodings)) : null;
      const facts = { status, url: hop.url.split("#")[0], redirected: redirects > 0 };
      return withFacts(new Response(received, { headers }), { ...facts, type: "basic" });
    }
    if (request.redirect === "error") throw new TypeError("fetch failed: unexpected redirect");
    if (redirects === MAX_REDIRECTS) throw new TypeError("fetch failed: too many redirects");
    const next = redirected(hop, status, location);
    hooks.onRedirect?.(next.headers, redirects + 1, isCrossOrigin(hop.url, next.url));
    hop = next;
  }
}

async function fetch(input: unknown, options?: Options): Promise<Response> {
  needInstance();
  // A failure happens in the event loop, whose stack does not say which call it belongs to.
  const { stack } = new Error();
  try {
    return await follow(new Request(input, options), options?.oncueHooks);
  } catch (error) {
    if (error instanceof TypeError) error.stack = stack;
    throw error;
  }
}

Object.assign(globalThis, { fetch });
