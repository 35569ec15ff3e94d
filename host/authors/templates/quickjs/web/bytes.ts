// Conversions of bytes that the Web APIs share.

import { bytesOf } from "../text.js";

export type Bytes = Uint8Array<ArrayBuffer>;

export const encode = (text: string): Bytes => new TextEncoder().encode(text);
export const decode = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

export const isBinary = (value: unknown): value is BufferSource =>
  value instanceof ArrayBuffer || ArrayBuffer.isView(value);

/** Returns a copy of the bytes of a buffer or a view, which its owner cannot change. */
export const copy = (source: unknown): Bytes => new Uint8Array(bytesOf(source));

export function concat(parts: Uint8Array[]): Bytes {
  const bytes = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}
