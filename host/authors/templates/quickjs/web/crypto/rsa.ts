// RSA signatures and encryption.

import { hexToBytes } from "@noble/hashes/utils.js";
import { bytesToNumberBE } from "@noble/curves/utils.js";
import * as rsa from "micro-rsa-dsa-dh/rsa.js";
import { type Bytes, copy } from "../bytes.ts";
import type { Algorithm, Key, KeyEncoding, Material, Parameters } from "./algorithm.ts";
import { fail, hashOf, required, withHashSize } from "./algorithm.ts";
import { INTEGER, SEQUENCE, readSequence, write, writeUnsigned } from "./der.ts";

/** The numbers of a key, in the order of PKCS #1. */
const PUBLIC = ["n", "e"];
const PRIVATE = [...PUBLIC, "d", "p", "q", "dp", "dq", "qi"];

const unsigned = (bytes: Bytes): Bytes => (bytes[0] === 0 ? bytes.subarray(1) : bytes);
const named = (names: string[], numbers: Bytes[]): Material =>
  Object.fromEntries(names.map((name, at) => [name, unsigned(numbers[at])]));
const integers = (names: string[]): number[] => names.map(() => INTEGER);
const written = (names: string[], material: Material): Bytes[] =>
  names.map((name) => writeUnsigned(material[name]));

const encoding: KeyEncoding = {
  identifier: () => copy(hexToBytes("06092a864886f70d0101010500")),
  readPublic: (bytes) => named(PUBLIC, readSequence(bytes, ...integers(PUBLIC))),
  readPrivate: (bytes) =>
    named(PRIVATE, readSequence(bytes, INTEGER, ...integers(PRIVATE)).slice(1)),
  writePublic: (material) => write(SEQUENCE, ...written(PUBLIC, material)),
  writePrivate: (material) =>
    write(SEQUENCE, writeUnsigned(Uint8Array.of(0)), ...written(PRIVATE, material)),
};

function describe(material: Material, parameters: Parameters): Partial<Parameters> {
  const absent = (material.d ? PRIVATE : PUBLIC).find((name) => !material[name]?.length);
  if (absent) fail("DataError", `the RSA key lacks the number ${absent}`);
  const [n, e] = [bytesToNumberBE(material.n), bytesToNumberBE(material.e)];
  // With an exponent of 1, every message would be its own signature.
  if (e < 3n || e % 2n === 0n || n % 2n === 0n) fail("DataError", "the RSA key is not valid");
  return {
    hash: { name: hashOf(parameters)[0] },
    modulusLength: n.toString(2).length,
    publicExponent: material.e.slice(),
  };
}

/** The search for primes would use more than a message's default fuel. */
const generate = (): never =>
  fail("NotSupportedError", "RSA keys cannot be generated here; import one, or use ECDSA");

const publicKey = ({ material }: Key): rsa.PublicKey => ({
  n: bytesToNumberBE(material.n),
  e: bytesToNumberBE(material.e),
});

const privateKey = ({ material }: Key): rsa.PrivateKey => ({
  n: bytesToNumberBE(material.n),
  d: bytesToNumberBE(material.d),
});

type Signer = typeof rsa.PKCS1_SHA256;

const PKCS1: Record<string, Signer> = {
  "SHA-1": rsa.PKCS1_SHA1,
  "SHA-256": rsa.PKCS1_SHA256,
  "SHA-384": rsa.PKCS1_SHA384,
  "SHA-512": rsa.PKCS1_SHA512,
};

const common = { kty: "RSA", encoding, describe, generate } as const;

const signatures = (prefix: string, signer: (key: Key, it: Parameters) => Signer): Algorithm => ({
  ...common,
  usages: ["sign", "verify"],
  jwkNames: (algorithm) => [withHashSize(prefix, algorithm)],
  sign: (key, data, parameters) => signer(key, parameters).sign(privateKey(key), data),
  verify: (key, signature, data, parameters) =>
    signer(key, parameters).verify(publicKey(key), data, signature),
});

function oaep({ algorithm }: Key, { label }: Parameters): ReturnType<typeof rsa.OAEP> {
  const [, hash] = hashOf(algorithm);
  return rsa.OAEP(hash, rsa.mgf1(hash), label ? copy(label) : undefined);
}

export const RSA: Record<string, Algorithm> = {
  "RSASSA-PKCS1-v1_5": signatures("RS", ({ algorithm }) => PKCS1[hashOf(algorithm)[0]]),
  "RSA-PSS": signatures("PS", ({ algorithm }, { saltLength }) => {
    const [, hash] = hashOf(algorithm);
    return rsa.PSS(hash, rsa.mgf1(hash), required(saltLength, "saltLength"));
  }),
  "RSA-OAEP": {
    ...common,
    usages: ["encrypt", "decrypt", "wrapKey", "unwrapKey"],
    jwkNames: (algorithm) => [withHashSize("RSA-OAEP-", algorithm).replace(/-1$/, "")],
    encrypt: (key, data, parameters) => oaep(key, parameters).encrypt(publicKey(key), data),
    decrypt: (key, data, parameters) => oaep(key, parameters).decrypt(privateKey(key), data),
  },
};
