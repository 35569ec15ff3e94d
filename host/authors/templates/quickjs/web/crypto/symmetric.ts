// The algorithms with secret keys: HMAC, AES and key derivation.

import { cbc, gcm } from "@noble/ciphers/aes.js";
import { equalBytes } from "@noble/ciphers/utils.js";
import { hkdf } from "@noble/hashes/hkdf.js";
import { hmac } from "@noble/hashes/hmac.js";
import { pbkdf2 } from "@noble/hashes/pbkdf2.js";
import { type Bytes, copy } from "../bytes.ts";
import type { Algorithm, Key, Parameters } from "./algorithm.ts";
import { fail, hashOf, required, withHashSize } from "./algorithm.ts";

const authenticate = ({ material, algorithm }: Key, data: Bytes): Uint8Array =>
  hmac(hashOf(algorithm)[1], material.k, data);

const HMAC: Algorithm = {
  kty: "oct",
  usages: ["sign", "verify"],
  describe({ k }, parameters) {
    const length = k.length * 8;
    if (length === 0) fail("DataError", "the HMAC key is empty");
    if ((parameters.length ?? length) !== length) fail("DataError", `the key has ${length} bits`);
    return { hash: { name: hashOf(parameters)[0] }, length };
  },
  jwkNames: (algorithm) => [withHashSize("HS", algorithm)],
  keyLength: (parameters) => parameters.length ?? hashOf(parameters)[1].blockLen * 8,
  sign: authenticate,
  verify: (key, signature, data) => equalBytes(authenticate(key, data), signature),
};

type Cipher = (key: Bytes, parameters: Parameters) => ReturnType<typeof cbc>;

const aes = (mode: string, cipher: Cipher): Algorithm => ({
  kty: "oct",
  usages: ["encrypt", "decrypt", "wrapKey", "unwrapKey"],
  describe({ k }) {
    if (![16, 24, 32].includes(k.length)) fail("DataError", "an AES key has 128, 192 or 256 bits");
    return { length: k.length * 8 };
  },
  jwkNames: ({ length }) => [`A${length}${mode}`],
  keyLength: ({ length }) => required(length, "length"),
  encrypt: ({ material }, data, parameters) => cipher(material.k, parameters).encrypt(data),
  decrypt: ({ material }, data, parameters) => cipher(material.k, parameters).decrypt(data),
});

const derivation = (deriveBits: Algorithm["deriveBits"]): Algorithm => ({
  kty: "oct",
  usages: ["deriveBits", "deriveKey"],
  describe: () => ({}),
  deriveBits,
});

export const SYMMETRIC: Record<string, Algorithm> = {
  HMAC,
  "AES-CBC": aes("CBC", (key, { iv }) => cbc(key, copy(required(iv, "iv")))),
  "AES-GCM": aes("GCM", (key, { iv, additionalData, tagLength = 128 }) => {
    if (tagLength !== 128) fail("NotSupportedError", "AES-GCM has only tags of 128 bits here");
    return gcm(key, copy(required(iv, "iv")), additionalData ? copy(additionalData) : undefined);
  }),
  HKDF: derivation(({ material }, bytes, { hash, salt, info }) => {
    const [, digest] = hashOf({ hash });
    const context = copy(required(info, "info"));
    return hkdf(digest, material.k, copy(required(salt, "salt")), context, bytes);
  }),
  PBKDF2: derivation(({ material }, bytes, { hash, salt, iterations }) => {
    const options = { c: required(iterations, "iterations"), dkLen: bytes };
    return pbkdf2(hashOf({ hash })[1], material.k, copy(required(salt, "salt")), options);
  }),
};
