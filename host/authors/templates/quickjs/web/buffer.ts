// Node's Buffer, from the package that browsers use, plus the encoding base64url.

import { Buffer } from "buffer/index.js";

const isUrlSafe = (encoding: unknown): boolean =>
  typeof encoding === "string" && encoding.toLowerCase() === "base64url";

const { from, isEncoding, prototype } = Buffer;
const { toString } = prototype;

Object.assign(Buffer, {
  // The decoder of base64 accepts both alphabets.
  from: (value: unknown, encoding: unknown, length: unknown): Buffer =>
    Reflect.apply(from, Buffer, [value, isUrlSafe(encoding) ? "base64" : encoding, length]),
  isEncoding: (encoding: string): boolean => isUrlSafe(encoding) || isEncoding(encoding),
});

prototype.toString = function (encoding?: string, start?: number, end?: number): string {
  if (!isUrlSafe(encoding)) return toString.call(this, encoding, start, end);
  const text = toString.call(this, "base64", start, end);
  return text.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
};

Object.assign(globalThis, { Buffer });
