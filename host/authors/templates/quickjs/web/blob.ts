// Blob, File and FormData, with their contents in memory.

import { crypto } from "../random.ts";
import { type Bytes, concat, decode, encode, isBinary, copy } from "./bytes.ts";
import { expose } from "./expose.ts";
import { type ByteStream, streamOf } from "./streams.ts";

/** Returns a blob's own bytes, which the caller must not change. */
export let contentOf: (blob: Blob) => Bytes;

export class Blob {
  readonly #bytes: Bytes;
  readonly #type: string;

  static {
    contentOf = (blob) => blob.#bytes;
  }

  constructor(parts: Iterable<unknown> = [], { type = "", endings }: BlobPropertyBag = {}) {
    if (typeof parts !== "object" || !(Symbol.iterator in parts)) {
      throw new TypeError("the parts of a Blob must be an array");
    }
    const bytesOfPart = (part: unknown): Bytes => {
      if (part instanceof Blob) return part.#bytes;
      if (isBinary(part)) return copy(part);
      return encode(endings === "native" ? String(part).replaceAll("\r\n", "\n") : String(part));
    };
    this.#bytes = concat(Array.from(parts, bytesOfPart));
    this.#type = /^[ -~]*$/.test(type) ? String(type).toLowerCase() : "";
  }

  get size(): number {
    return this.#bytes.length;
  }

  get type(): string {
    return this.#type;
  }

  slice(start?: number, end?: number, type?: string): Blob {
    return new Blob([this.#bytes.subarray(start, end)], { type });
  }

  stream(): ByteStream {
    return streamOf(() => this.#bytes.slice());
  }

  async bytes(): Promise<Bytes> {
    return this.#bytes.slice();
  }

  async arrayBuffer(): Promise<ArrayBuffer> {
    return this.#bytes.slice().buffer;
  }

  async text(): Promise<string> {
    return decode(this.#bytes);
  }
}

export class File extends Blob {
  readonly name: string;
  readonly lastModified: number;

  constructor(parts: Iterable<unknown>, name: string, options: FilePropertyBag = {}) {
    super(parts, options);
    this.name = String(name);
    this.lastModified = Number(options.lastModified ?? Date.now());
  }
}

type Entry = [name: string, value: string | File];

function entry(name: string, value: unknown, fileName?: string): Entry {
  if (!(value instanceof Blob)) {
    // The standard would convert such a value to text, which loses its bytes.
    const isBinary = ArrayBuffer.isView(value) || value instanceof ArrayBuffer;
    if (isBinary || Symbol.asyncIterator in Object(value)) {
      const fix = isBinary ? "new Blob([value])" : "await new Response(value).blob()";
      throw new TypeError(`the form value "${name}" must be text or a Blob; pass ${fix}`);
    }
    if (fileName === undefined) return [String(name), String(value)];
    throw new TypeError("a form value with a file name must be a Blob; pass new Blob([value])");
  }
  if (fileName && typeof fileName === "object") {
    throw new TypeError("a form value takes no options; pass new File([value], name, { type })");
  }
  if (value instanceof File && fileName === undefined) return [String(name), value];
  return [String(name), new File([value], fileName ?? "blob", value)];
}

export class FormData {
  #entries: Entry[] = [];

  append(name: string, value: unknown, fileName?: string): void {
    this.#entries.push(entry(name, value, fileName));
  }

  set(name: string, value: unknown, fileName?: string): void {
    const at = this.#entries.findIndex(([key]) => key === String(name));
    const added = entry(name, value, fileName);
    this.delete(name);
    this.#entries.splice(at < 0 ? this.#entries.length : at, 0, added);
  }

  delete(name: string): void {
    this.#entries = this.#entries.filter(([key]) => key !== String(name));
  }

  getAll(name: string): Entry[1][] {
    return this.#entries.filter(([key]) => key === String(name)).map(([, value]) => value);
  }

  get(name: string): Entry[1] | null {
    return this.getAll(name)[0] ?? null;
  }

  has(name: string): boolean {
    return this.get(name) !== null;
  }

  forEach(visit: (value: Entry[1], name: string, form: this) => void, receiver?: unknown): void {
    for (const [name, value] of this) visit.call(receiver, value, name, this);
  }

  entries(): IteratorObject<Entry> {
    return this.#entries.map((pair): Entry => [...pair]).values();
  }

  keys(): IteratorObject<string> {
    return this.entries().map(([name]) => name);
  }

  values(): IteratorObject<Entry[1]> {
    return this.entries().map(([, value]) => value);
  }

  [Symbol.iterator](): IteratorObject<Entry> {
    return this.entries();
  }
}

/** Encodes a form as `multipart/form-data`. Returns the body and its content type. */
export function multipart(form: FormData): [Bytes, string] {
  const boundary = `----oncue-${crypto.randomUUID()}`;
  const withCrlf = (text: string): string => text.replace(/\r\n?|\n/g, "\r\n");
  const quoted = (text: string): string => `"${text.replace(/["\r\n]/g, encodeURIComponent)}"`;
  const parts = Array.from(form).flatMap(([name, value]) => {
    const head = `--${boundary}\r\nContent-Disposition: form-data; name=${quoted(withCrlf(name))}`;
    if (typeof value === "string") return [encode(`${head}\r\n\r\n${withCrlf(value)}\r\n`)];
    const type = value.type || "application/octet-stream";
    const fileHead = `${head}; filename=${quoted(value.name)}\r\nContent-Type: ${type}\r\n\r\n`;
    return [encode(fileHead), contentOf(value), encode("\r\n")];
  });
  const body = concat([...parts, encode(`--${boundary}--\r\n`)]);
  return [body, `multipart/form-data; boundary=${boundary}`];
}

expose({ Blob, File, FormData });
