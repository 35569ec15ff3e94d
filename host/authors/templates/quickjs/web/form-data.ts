// Replaces the package form-data, which needs Node's streams. It sends the same bytes as that
// package. It is deliberately not a standard FormData, which libraries encode differently.
//
// This module is part of the handler's bundle, so it uses the global Web APIs.

interface PartOptions {
  filename?: string;
  filepath?: string;
  contentType?: string;
  header?: unknown;
}

const quoted = (text: string): string => `"${text.replace(/["\r\n]/g, encodeURIComponent)}"`;

function contentOf(field: string, value: unknown): Uint8Array | Blob {
  if (value instanceof Uint8Array || value instanceof Blob) return value;
  if (value === null || ["string", "number", "undefined"].includes(typeof value)) {
    return Buffer.from(String(value));
  }
  throw new TypeError(`the form value "${field}" must be a string, a number, a Buffer or a Blob`);
}

function typeOf(fileName: unknown): string | undefined {
  const extension = typeof fileName === "string" && fileName.split(".").pop()?.toLowerCase();
  return extension && Object.hasOwn(Form.types, extension) ? Form.types[extension] : undefined;
}

function headersOf(field: string, value: unknown, options: PartOptions): string {
  if (options.header !== undefined) {
    throw new TypeError("form-data's option header is not supported; use contentType and filename");
  }
  const { name, path } = Object(value);
  const blob = value instanceof Blob ? value : undefined;
  const given = String(options.filename || name || path || (blob ? "blob" : ""));
  const file = options.filepath?.replaceAll("\\", "/") ?? given.split("/").findLast(Boolean) ?? "";
  if (options.filepath && /(^|\/)\.\.?(\/|$)|\/\//.test(file)) {
    throw new TypeError(`the filepath "${file}" is not normalised; remove ".", ".." and "//"`);
  }
  const guessed = typeOf(name) ?? typeOf(path) ?? typeOf(file);
  const fallback = value && typeof value === "object" ? Form.DEFAULT_CONTENT_TYPE : "";
  const type = options.contentType || blob?.type || guessed || fallback;
  return (
    `Content-Disposition: form-data; name=${quoted(field)}` +
    (file && `; filename=${quoted(file)}`) +
    (type && `\r\nContent-Type: ${type.replace(/[\r\n]/g, encodeURIComponent)}`)
  );
}

export class Form {
  static readonly LINE_BREAK = "\r\n";
  static DEFAULT_CONTENT_TYPE = "application/octet-stream";
  /** The content type for each file extension, which build/modules.js supplies. */
  static types: Record<string, string> = {};

  readonly #parts: [headers: string, content: Uint8Array | Blob][] = [];
  /** Is public, because callers often read it instead of calling `getBoundary`. */
  _boundary: string | undefined;

  constructor(options?: object) {
    Object.assign(this, options);
  }

  append(field: string, value: unknown, options?: PartOptions | string): void {
    const given = typeof options === "string" ? { filename: options } : (options ?? {});
    this.#parts.push([headersOf(String(field), value, given), contentOf(field, value)]);
    this.getBoundary();
  }

  getBoundary(): string {
    const random = () => Buffer.from(crypto.getRandomValues(new Uint8Array(12))).toString("hex");
    return (this._boundary ||= random().padStart(50, "-"));
  }

  setBoundary(boundary: string): void {
    this._boundary = boundary;
  }

  getHeaders(others?: Record<string, unknown>): Record<string, unknown> {
    const entries = Object.entries(others ?? {}).map(([key, it]) => [key.toLowerCase(), it]);
    const type = `multipart/form-data; boundary=${this.getBoundary()}`;
    return { "content-type": type, ...Object.fromEntries(entries) };
  }

  #chunks(): (Uint8Array | Blob)[] {
    const line = `--${this.getBoundary()}`;
    const chunks = this.#parts.flatMap(([head, it]) => [`${line}\r\n${head}\r\n\r\n`, it, "\r\n"]);
    if (chunks.length > 0) chunks.push(`${line}--\r\n`);
    return chunks.map((it) => (typeof it === "string" ? Buffer.from(it) : it));
  }

  getBuffer(): Buffer {
    if (this.#parts.length === 0) return Buffer.from(`--${this.getBoundary()}--\r\n`);
    const chunks = this.#chunks();
    if (chunks.every((it) => it instanceof Uint8Array)) return Buffer.concat(chunks);
    throw new TypeError("getBuffer cannot read a Blob; append a Buffer instead");
  }

  getLengthSync(): number {
    return this.#chunks().reduce((sum, it) => sum + (it instanceof Blob ? it.size : it.length), 0);
  }

  getLength(done: (error: null, length: number) => void): void {
    queueMicrotask(() => done(null, this.getLengthSync()));
  }

  hasKnownLength(): boolean {
    return true;
  }

  /** Returns the body and its content type, for `fetch`. */
  oncue$encode(): [Blob, string] {
    const type = Object.entries(this.getHeaders()).find(([name]) => /^content-type$/i.test(name));
    return [new Blob(this.#chunks() as BlobPart[]), String(type?.[1] ?? "")];
  }

  get [Symbol.toStringTag](): string {
    return "FormData";
  }
}
