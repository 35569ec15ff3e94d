// The part of ASN.1 DER that keys in the formats SPKI and PKCS #8 need.

import { equalBytes } from "@noble/ciphers/utils.js";
import { type Bytes, concat } from "../bytes.ts";
import { type KeyEncoding, type Material, type Parameters, fail } from "./algorithm.ts";

export const INTEGER = 0x02;
const BIT_STRING = 0x03;
export const OCTET_STRING = 0x04;
export const SEQUENCE = 0x30;

const malformed = (): never => fail("DataError", "the key is not valid DER for this format");

/** Returns the contents of consecutive elements that have these tags. Later ones are ignored. */
export function read(bytes: Bytes, ...tags: number[]): Bytes[] {
  let at = 0;
  return tags.map((tag) => {
    if (bytes[at++] !== tag) malformed();
    let length = bytes[at++];
    if (length >= 0x80) {
      const digits = bytes.subarray(at, (at += length - 0x80));
      length = digits.reduce((sum, digit) => sum * 256 + digit, 0);
    }
    if (!(at + length <= bytes.length)) malformed();
    return bytes.subarray(at, (at += length));
  });
}

/** Returns the contents of the first elements of a sequence. */
export const readSequence = (bytes: Bytes, ...tags: number[]): Bytes[] =>
  read(read(bytes, SEQUENCE)[0], ...tags);

export function write(tag: number, ...parts: Uint8Array[]): Bytes {
  const contents = concat(parts);
  const { length } = contents;
  const long = length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff];
  return concat([Uint8Array.of(tag, ...(length < 0x80 ? [length] : long)), contents]);
}

export const writeUnsigned = (bytes: Uint8Array): Bytes =>
  write(INTEGER, new Uint8Array(bytes[0] >= 0x80 ? 1 : 0), bytes);

export const writeBits = (bytes: Uint8Array): Bytes => write(BIT_STRING, new Uint8Array(1), bytes);

export type Format = "spki" | "pkcs8";

export function decodeKey(
  format: Format,
  bytes: Bytes,
  encoding: KeyEncoding,
  parameters: Parameters,
): Material {
  const isPublic = format === "spki";
  const [identifier, key] = isPublic
    ? readSequence(bytes, SEQUENCE, BIT_STRING)
    : readSequence(bytes, INTEGER, SEQUENCE, OCTET_STRING).slice(1);
  if (!equalBytes(identifier, encoding.identifier(parameters))) {
    fail("DataError", `the key is not of the type or curve that ${parameters.name} was given`);
  }
  return isPublic
    ? encoding.readPublic(key.subarray(1), parameters)
    : encoding.readPrivate(key, parameters);
}

export function encodeKey(material: Material, encoding: KeyEncoding, algorithm: Parameters): Bytes {
  const identifier = write(SEQUENCE, encoding.identifier(algorithm));
  if (!material.d) return write(SEQUENCE, identifier, writeBits(encoding.writePublic(material)));
  const key = write(OCTET_STRING, encoding.writePrivate(material));
  return write(SEQUENCE, writeUnsigned(Uint8Array.of(0)), identifier, key);
}
