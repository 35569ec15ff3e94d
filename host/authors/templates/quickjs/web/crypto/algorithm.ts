// The types and helpers that the algorithms of `crypto.subtle` share.

import { sha1 } from "@noble/hashes/legacy.js";
import { sha256, sha384, sha512 } from "@noble/hashes/sha2.js";
import type { CHash } from "@noble/hashes/utils.js";
import { binaryOf, fromBinary } from "../../text.js";
import type { Bytes } from "../bytes.ts";

/** An algorithm's name and parameters, as the caller passed them. */
export interface Parameters {
  name: string;
  hash?: string | { name: string };
  length?: number;
  namedCurve?: string;
  modulusLength?: number;
  publicExponent?: Uint8Array;
  saltLength?: number;
  tagLength?: number;
  iterations?: number;
  iv?: BufferSource;
  additionalData?: BufferSource;
  label?: BufferSource;
  salt?: BufferSource;
  info?: BufferSource;
}

/** A key's numbers, under the names that JWK gives them. A key with `d` is private. */
export type Material = Record<string, Bytes>;

export interface Key {
  material: Material;
  algorithm: Parameters;
}

/** How the keys of a family of algorithms are written in DER. */
export interface KeyEncoding {
  /** Returns the contents of the key's AlgorithmIdentifier. */
  identifier(parameters: Parameters): Bytes;
  readPublic(bytes: Bytes, parameters: Parameters): Material;
  readPrivate(bytes: Bytes, parameters: Parameters): Material;
  writePublic(material: Material): Bytes;
  writePrivate(material: Material): Bytes;
}

export interface Algorithm {
  kty: "oct" | "RSA" | "EC" | "OKP";
  usages: string[];
  encoding?: KeyEncoding;
  /** Checks a key, and returns the properties of its `algorithm` besides the name. */
  describe(material: Material, parameters: Parameters): Partial<Parameters>;
  /** Returns the values that `alg` may have in a JWK. The first is used for an export. */
  jwkNames?(algorithm: Parameters): string[];
  /** Returns the length of a new secret key, in bits. */
  keyLength?(parameters: Parameters): number;
  generate?(parameters: Parameters): Material;
  sign?(key: Key, data: Bytes, parameters: Parameters): Uint8Array;
  verify?(key: Key, signature: Bytes, data: Bytes, parameters: Parameters): boolean;
  encrypt?(key: Key, data: Bytes, parameters: Parameters): Uint8Array;
  decrypt?(key: Key, data: Bytes, parameters: Parameters): Uint8Array;
  deriveBits?(key: Key, bytes: number, parameters: Parameters): Uint8Array;
}

export function fail(name: string, message: string): never {
  throw new DOMException(message, name);
}

export function required<T>(value: T | undefined, name: string): T {
  if (value === undefined) throw new TypeError(`the algorithm needs the parameter ${name}`);
  return value;
}

/** Returns the entry of `table` whose name matches in any case, with that name. */
export function lookUp<T>(table: Record<string, T>, name: string): [string, T] {
  const wanted = String(name).toLowerCase();
  const known = Object.keys(table);
  const found = known.find((it) => it.toLowerCase() === wanted);
  if (found) return [found, table[found]];
  return fail("NotSupportedError", `${name} is not supported here; use ${known.join(", ")}`);
}

const HASHES: Record<string, CHash> = {
  "SHA-1": sha1,
  "SHA-256": sha256,
  "SHA-384": sha384,
  "SHA-512": sha512,
};

/** Returns the standard name and the function of the hash that `parameters` name. */
export function hashOf({ hash }: Pick<Parameters, "hash">): [string, CHash] {
  return lookUp(HASHES, typeof hash === "object" ? hash.name : required(hash, "hash"));
}

/** Returns a JWK name such as RS256. */
export const withHashSize = (prefix: string, algorithm: Parameters): string =>
  prefix + hashOf(algorithm)[0].slice("SHA-".length);

export const fromBase64Url = (text: string): Bytes =>
  fromBinary(atob(text.replaceAll("-", "+").replaceAll("_", "/")));

export const toBase64Url = (bytes: Bytes): string =>
  btoa(binaryOf(bytes)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
