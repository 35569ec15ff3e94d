// Node's Buffer, from the package that browsers use. This module adds the encoding base64url, and
// replaces the methods whose results differ from Node's.

import { Buffer } from "buffer/index.js";
import { TextDecoder, TextEncoder } from "../text.js";

const isUrlSafe = (encoding: unknown): boolean =>
  typeof encoding === "string" && encoding.toLowerCase() === "base64url";
const isUtf8 = (encoding: unknown): boolean => !encoding || /^utf-?8$/i.test(String(encoding));
const isUtf16 = (encoding: unknown): boolean => /^(ucs-?2|utf-?16le)$/i.test(String(encoding));

/** Returns the encoding that decodes a text. The decoder of base64 accepts both alphabets. */
const decoder = (encoding: unknown): unknown => (isUrlSafe(encoding) ? "base64" : encoding);

/** Returns an offset or a length. The package would round a fraction, and read NaN as 0. */
function checked(value: unknown, max: number): number {
  if (typeof value === "number" && value === value >>> 0 && value <= max) return value;
  throw new RangeError(`an offset or a length must be an integer from 0 to ${max}, not ${value}`);
}

const { byteLength, from, isEncoding, prototype } = Buffer;
const { compare, fill, toString, write } = prototype;
const encoder = new TextEncoder();
const utf8 = new TextDecoder("utf-8", { ignoreBOM: true });

Object.assign(Buffer, {
  // Some packages call `new Buffer.from`, which an arrow function or a method would refuse.
  from: function (value: unknown, encoding: unknown, length: unknown): Buffer {
    return typeof value === "string" && (typeof encoding !== "string" || isUtf8(encoding))
      ? from(encoder.encode(value))
      : Reflect.apply(from, Buffer, [value, decoder(encoding), length]);
  },
  byteLength: (value: unknown, encoding: unknown): number =>
    typeof value === "string" && isUtf8(encoding)
      ? encoder.encode(value).length
      : Reflect.apply(byteLength, Buffer, [value, decoder(encoding)]),
  isEncoding: (encoding: string): boolean => isUrlSafe(encoding) || isEncoding(encoding),
});

prototype.write = function (text: string, ...rest: unknown[]): number {
  if (typeof text !== "string") throw new TypeError("the value to write must be a string");
  const named = rest.findIndex((it) => typeof it === "string");
  const encoding = named < 0 ? "utf8" : String(decoder(rest.splice(named)[0])).toLowerCase();
  const offset = checked(rest[0] ?? 0, this.length);
  let room = Math.min(checked(rest[1] ?? this.length, this.length), this.length - offset);
  if (isUtf8(encoding)) {
    return encoder.encodeInto(text, this.subarray(offset, offset + room)).written;
  }
  if (/^(hex|base64)$/.test(encoding) && /[\u0100-\uffff]/.test(text)) {
    throw new TypeError(`the text is not ${encoding}, because it has a character beyond Latin-1`);
  }
  if (isUtf16(encoding)) room -= room % 2;
  // Node stops at the first invalid pair of digits, whereas the package accepts "-1" and "1g".
  if (encoding === "hex") room = Math.min(room, text.search(/[^\da-f]|$/i) >> 1);
  return room === 0 ? 0 : write.call(this, text, offset, room, encoding);
};

prototype.toString = function (encoding?: string, start = 0, end = Infinity): string {
  if (isUtf8(encoding)) return utf8.decode(this.subarray(Math.max(start, 0), Math.max(end, 0)));
  if (!isUrlSafe(encoding)) return toString.call(this, encoding, start, end);
  const text = toString.call(this, "base64", start, end);
  return text.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
};
Object.assign(prototype, { slice: prototype.subarray, toLocaleString: prototype.toString });

// Without these undocumented methods, protobufjs returns views of a shared pool instead of Buffers.
Object.assign(prototype, {
  utf8Write(this: Buffer, text: string, offset = 0, length = Infinity): number {
    return this.write(text, offset, Math.min(length, this.length));
  },
  utf8Slice(this: Buffer, start = 0, end?: number): string {
    return this.toString("utf8", start, checked(end ?? this.length, this.length));
  },
});

prototype.copy = function (target: Uint8Array, ...bounds: (number | undefined)[]): number {
  const [at, start, end] = [0, 0, this.length].map((it, n) => Math.floor(bounds[n] ?? it) || 0);
  for (const bound of [at, end]) checked(bound, 2 ** 32 - 1);
  const room = Math.max(target.length - at, 0);
  const part = this.subarray(checked(start, this.length), Math.min(end, start + room));
  if (part.length > 0) target.set(part, at);
  return part.length;
};

prototype.compare = function (target: Uint8Array, ...bounds: (number | undefined)[]): number {
  for (const bound of bounds) checked(bound ?? 0, 2 ** 32 - 1);
  return Reflect.apply(compare, this, [target, ...bounds]);
};

prototype.fill = function (value: unknown, ...rest: unknown[]): Buffer {
  // Node ignores an end without a start.
  if (rest[0] === undefined) return fill.call(this, value);
  for (const bound of rest) if (typeof bound === "number") checked(bound, this.length);
  return Reflect.apply(fill, this, [value, ...rest]);
};

for (const name of ["indexOf", "lastIndexOf"] as const) {
  const search = prototype[name];
  prototype[name] = function (value: unknown, position?: unknown, given?: string): number {
    const [offset, encoding] = typeof position === "string" ? [NaN, position] : [position, given];
    if (typeof given === "number") throw new TypeError(`${name} takes no end here; use subarray`);
    if (isUtf16(encoding)) throw new TypeError(`${name} cannot search UTF-16 here; use toString`);
    let start = Math.trunc(Number(offset));
    if (Number.isNaN(start)) start = name === "indexOf" ? 0 : this.length;
    const wanted = typeof value === "number" ? value : Buffer.from(value as string, encoding);
    if (typeof wanted === "number" || wanted.length > 0) return search.call(this, wanted, start);
    return Math.min(Math.max(start < 0 ? start + this.length : start, 0), this.length);
  };
}

for (const name of Object.keys(prototype)) {
  const [, verb, type] = /^(read|write)(U?Int\d*|Float|Double)/i.exec(name) ?? [];
  if (!verb) continue;
  const access = Reflect.get(prototype, name);
  const sizeOf = (size: unknown) => (/int$/i.test(type) ? checked(size, 6) : undefined);
  function readNumber(this: Buffer, offset = 0, size?: number): number {
    return access.call(this, checked(offset, this.length), sizeOf(size));
  }
  function writeNumber(this: Buffer, value: number, offset = 0, size?: number): number {
    checked(offset, this.length);
    if (type !== "Float" && type !== "Double") {
      return access.call(this, Math.trunc(value), offset, sizeOf(size));
    }
    // The package's own conversion rounds ties and subnormal numbers incorrectly.
    const view = new DataView(this.buffer, this.byteOffset, this.length);
    view[type === "Float" ? "setFloat32" : "setFloat64"](offset, value, name.endsWith("LE"));
    return offset + (type === "Float" ? 4 : 8);
  }
  Reflect.set(prototype, name, verb === "read" ? readNumber : writeNumber);
}

// Some libraries return a Buffer in Node, but another type here. Code that was written for Node
// would get "[object ArrayBuffer]" or a list of numbers from `data.toString("base64")`.
for (const type of [ArrayBuffer, Uint8Array]) {
  const original = type.prototype.toString;
  Object.defineProperty(type.prototype, "toString", {
    configurable: true,
    writable: true,
    value(this: unknown, encoding?: unknown): string {
      if (typeof encoding !== "string") return original.call(this);
      throw new TypeError(
        `this ${type.name} is not a Buffer; use Buffer.from(data).toString("${encoding}")`,
      );
    },
  });
}

Object.assign(globalThis, { Buffer });
