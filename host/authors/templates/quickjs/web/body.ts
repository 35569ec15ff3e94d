// The body of a request or a response. It becomes a stream only if the caller asks for one.

import { URLSearchParams } from "../url.js";
import { Blob, FormData, contentOf, multipart } from "./blob.ts";
import { type Bytes, concat, copy, decode, encode, isBinary } from "./bytes.ts";
import type { Form } from "./form-data.ts";
import type { Headers } from "./headers.ts";
import { type ByteStream, ReadableStream, isDisturbed, streamOf } from "./streams.ts";

function copyChunk(chunk: unknown): Bytes {
  if (!(chunk instanceof Uint8Array)) throw new TypeError("a body must be a stream of bytes");
  // The `slice` method of a Buffer returns a view, not a copy.
  return copy(chunk);
}

/** Copies each chunk before the producer resumes, because a clone or a pipe reads ahead. */
async function* copyChunks(chunks: AsyncIterable<unknown>): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks) yield copyChunk(chunk);
}

/** Contents that can be read once. */
export class Content {
  /** Returns new bytes at each call. It is undefined if the contents were given as a stream. */
  readonly #source: (() => Bytes) | undefined;
  #stream: ByteStream | undefined;
  #isTaken = false;

  constructor(source: (() => Bytes) | ByteStream) {
    if (typeof source === "function") this.#source = source;
    else this.#stream = source;
  }

  /** Converts what a caller passed as a body, and gives `headers` its type if they have none. */
  static of(body: unknown, headers: Headers): Content | null {
    if (body === null || body === undefined) return null;
    if (body instanceof Content) return body;
    if (body instanceof ReadableStream) return new Content(body);
    if (Object(body)[Symbol.asyncIterator]) {
      return new Content(ReadableStream.from(copyChunks(body as AsyncIterable<unknown>)));
    }
    const [bytes, type] = serialize(body);
    if (type && !headers.has("content-type")) headers.set("content-type", type);
    return new Content(() => bytes.slice());
  }

  get isFromStream(): boolean {
    return this.#source === undefined;
  }

  get isUsed(): boolean {
    return this.#isTaken || (this.#stream !== undefined && isDisturbed(this.#stream));
  }

  get stream(): ByteStream {
    return (this.#stream ??= streamOf(() => {
      if (this.#isTaken || !this.#source) throw new TypeError("the body was already read");
      return this.#source();
    }));
  }

  #requireUnused(): void {
    if (this.isUsed || this.#stream?.locked) throw new TypeError("the body was already read");
  }

  clone(): Content {
    this.#requireUnused();
    if (this.#source) return new Content(this.#source);
    const [own, other] = this.stream.tee();
    this.#stream = own;
    return new Content(other);
  }

  /** Returns the contents for a new owner, and marks these as used. */
  transfer(): Content {
    this.#requireUnused();
    this.#isTaken = true;
    return new Content(this.#source ?? this.stream.pipeThrough(new TransformStream() as never));
  }

  async read(): Promise<Bytes> {
    this.#requireUnused();
    this.#isTaken = true;
    if (this.#source) return this.#source();
    const chunks = [];
    for await (const chunk of this.stream) chunks.push(copyChunk(chunk));
    return concat(chunks);
  }
}

function serialize(body: unknown): [Bytes, string] {
  if (isBinary(body)) return [copy(body), ""];
  if (body instanceof Blob) return [contentOf(body), body.type];
  if (body instanceof FormData) return multipart(body);
  const encoded = (body as Partial<Form>).oncue$encode?.();
  if (encoded) return [contentOf(encoded[0] as unknown as Blob), encoded[1]];
  const text = String(body);
  if (/^\[object \w+\](,|$)/.test(text) && typeof body === "object") {
    throw new TypeError("the body is an object without a text form; convert it to JSON first");
  }
  const type = body instanceof URLSearchParams ? "application/x-www-form-urlencoded" : "text/plain";
  return [encode(text), `${type};charset=UTF-8`];
}

/** Returns the contents of a request or a response. */
export let contentOfBody: (body: Body) => Content | null;

/** What Request and Response have in common. */
export class Body {
  readonly #headers: Headers;
  readonly #content: Content | null;

  static {
    contentOfBody = (body) => body.#content;
  }

  constructor(headers: Headers, content: Content | null) {
    this.#headers = headers;
    this.#content = content;
  }

  get headers(): Headers {
    return this.#headers;
  }

  get body(): ByteStream | null {
    return this.#content?.stream ?? null;
  }

  get bodyUsed(): boolean {
    return this.#content?.isUsed ?? false;
  }

  #read(): Promise<Bytes> {
    return this.#content?.read() ?? Promise.resolve(new Uint8Array());
  }

  bytes(): Promise<Bytes> {
    return this.#read();
  }

  arrayBuffer(): Promise<ArrayBuffer> {
    return this.#read().then((bytes) => bytes.buffer);
  }

  text(): Promise<string> {
    return this.#read().then(decode);
  }

  json(): Promise<unknown> {
    return this.#read().then((bytes) => JSON.parse(decode(bytes)));
  }

  async blob(): Promise<Blob> {
    return new Blob([await this.#read()], { type: this.#headers.get("content-type") ?? "" });
  }

  async formData(): Promise<FormData> {
    if (!/^application\/x-www-form-urlencoded/i.test(this.#headers.get("content-type") ?? "")) {
      throw new TypeError("formData() reads only URL-encoded forms here; parse bytes() instead");
    }
    const form = new FormData();
    for (const [name, value] of new URLSearchParams(await this.text())) form.append(name, value);
    return form;
  }
}
