// Node's Buffer, from the package that browsers use, plus the encoding base64url.

import { Buffer } from "buffer/index.js";

const isUrlSafe = (encoding: unknown): boolean =>
  typeof encoding === "string" && encoding.toLowerCase() === "base64url";

/** Returns the encoding that decodes a text. The decoder of base64 accepts both alphabets. */
const decoder = (encoding: unknown): unknown => (isUrlSafe(encoding) ? "base64" : encoding);

const { byteLength, from, isEncoding, prototype } = Buffer;
const { toString, write } = prototype;

Object.assign(Buffer, {
  from: (value: unknown, encoding: unknown, length: unknown): Buffer =>
    Reflect.apply(from, Buffer, [value, decoder(encoding), length]),
  byteLength: (value: unknown, encoding: unknown): number =>
    Reflect.apply(byteLength, Buffer, [value, decoder(encoding)]),
  isEncoding: (encoding: string): boolean => isUrlSafe(encoding) || isEncoding(encoding),
});

prototype.write = function (text: string, ...rest: unknown[]): number {
  return Reflect.apply(write, this, [text, ...rest.map(decoder)]);
};

prototype.toString = function (encoding?: string, start?: number, end?: number): string {
  if (!isUrlSafe(encoding)) return toString.call(this, encoding, start, end);
  const text = toString.call(this, "base64", start, end);
  return text.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
};

Object.assign(globalThis, { Buffer });
