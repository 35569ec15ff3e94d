// `crypto.subtle`. The mathematics comes from the noble libraries. This file checks that a key may
// be used as asked, and turns the libraries' errors into those of the Web Crypto standard.

import { copyOptions } from "../../options.ts";
import { crypto } from "../../random.ts";
import { copy } from "../bytes.ts";
import { expose } from "../expose.ts";
import type { Algorithm, Key, Parameters } from "./algorithm.ts";
import { fail, hashOf, lookUp } from "./algorithm.ts";
import { ELLIPTIC } from "./curves.ts";
import { CryptoKey, PUBLIC_USAGES, checkJwk, publicPart } from "./keys.ts";
import { readKey, secretsOf, writeKey } from "./keys.ts";
import { RSA } from "./rsa.ts";
import { SYMMETRIC } from "./symmetric.ts";

const ALGORITHMS = { ...SYMMETRIC, ...RSA, ...ELLIPTIC };

const PARAMETERS = Object.keys({
  name: true,
  hash: true,
  length: true,
  namedCurve: true,
  modulusLength: true,
  publicExponent: true,
  saltLength: true,
  tagLength: true,
  iterations: true,
  iv: true,
  additionalData: true,
  label: true,
  salt: true,
  info: true,
} satisfies Record<keyof Parameters, true>) as (keyof Parameters)[];

type Named = string | Parameters;

function normalize(named: Named): [Algorithm, Parameters] {
  const parameters = typeof named === "string" ? { name: named } : named;
  const [name, implementation] = lookUp(ALGORITHMS, parameters.name);
  return [implementation, { ...copyOptions(parameters, PARAMETERS), name }];
}

/** Runs `work`, and gives a plain error of a library the name that the standard prescribes. */
function reportingAs<T>(name: string, work: () => T): T {
  try {
    return work();
  } catch (error) {
    const isPlain = ["Error", "RangeError", "InvalidCharacterError"].includes(Object(error).name);
    if (isPlain) fail(name, Object(error).message);
    throw error;
  }
}

/** Runs an operation of the key's algorithm, if the key has this usage. */
function use<T>(
  named: Named,
  key: CryptoKey,
  usage: string,
  operation: (implementation: Required<Algorithm>, key: Key, parameters: Parameters) => T,
): T {
  const [implementation, parameters] = normalize(named);
  const secrets = secretsOf(key);
  if (secrets.implementation !== implementation || !key.usages.includes(usage)) {
    const problem = `this ${key.algorithm.name} key cannot ${usage} with ${parameters.name}`;
    fail("InvalidAccessError", problem);
  }
  // A key has only usages that its algorithm implements.
  const complete = implementation as Required<Algorithm>;
  return reportingAs("OperationError", () => operation(complete, secrets, parameters));
}

function wholeBytes(bits: number | undefined): number {
  if (bits !== undefined && bits > 0 && bits % 8 === 0) return bits / 8;
  return fail("OperationError", `the length must be a multiple of 8 bits, not ${bits}`);
}

const noWrapping = (): never =>
  fail("NotSupportedError", "keys cannot be wrapped here; use exportKey and encrypt");

class SubtleCrypto {
  async digest(hash: Named, data: BufferSource): Promise<ArrayBuffer> {
    return copy(hashOf({ hash })[1](copy(data))).buffer;
  }

  async sign(named: Named, key: CryptoKey, data: BufferSource): Promise<ArrayBuffer> {
    return copy(use(named, key, "sign", (it, own, how) => it.sign(own, copy(data), how))).buffer;
  }

  async verify(named: Named, key: CryptoKey, signature: BufferSource, data: BufferSource) {
    const [claimed, signed] = [copy(signature), copy(data)];
    return use(named, key, "verify", (it, own, how) => it.verify(own, claimed, signed, how));
  }

  async encrypt(named: Named, key: CryptoKey, data: BufferSource): Promise<ArrayBuffer> {
    const plain = copy(data);
    return copy(use(named, key, "encrypt", (it, own, how) => it.encrypt(own, plain, how))).buffer;
  }

  async decrypt(named: Named, key: CryptoKey, data: BufferSource): Promise<ArrayBuffer> {
    const sealed = copy(data);
    return copy(use(named, key, "decrypt", (it, own, how) => it.decrypt(own, sealed, how))).buffer;
  }

  async deriveBits(named: Named, key: CryptoKey, length: number): Promise<ArrayBuffer> {
    const bytes = wholeBytes(length);
    const bits = use(named, key, "deriveBits", (it, own, how) => it.deriveBits(own, bytes, how));
    return copy(bits).buffer;
  }

  async deriveKey(named: Named, key: CryptoKey, to: Named, extractable: boolean, usages: string[]) {
    const [implementation, algorithm] = normalize(to);
    const bytes = wholeBytes(implementation.keyLength?.(algorithm));
    const k = copy(use(named, key, "deriveKey", (it, own, how) => it.deriveBits(own, bytes, how)));
    return new CryptoKey(implementation, { material: { k }, algorithm }, extractable, usages);
  }

  async generateKey(named: Named, extractable: boolean, usages: string[]) {
    const [implementation, algorithm] = normalize(named);
    if (!implementation.generate) {
      const bytes = wholeBytes(implementation.keyLength?.(algorithm));
      const material = { k: crypto.getRandomValues(new Uint8Array(bytes)) };
      return new CryptoKey(implementation, { material, algorithm }, extractable, usages);
    }
    const { generate } = implementation;
    const material = reportingAs("OperationError", () => generate(algorithm));
    const usagesOf = (isPublic: boolean): string[] =>
      usages.filter((usage) => PUBLIC_USAGES.includes(usage) === isPublic);
    const [own, shared] = [material, publicPart(material)].map((it) => ({
      material: it,
      algorithm,
    }));
    return {
      privateKey: new CryptoKey(implementation, own, extractable, usagesOf(false)),
      publicKey: new CryptoKey(implementation, shared, true, usagesOf(true)),
    };
  }

  async importKey(
    format: string,
    data: BufferSource | JsonWebKey,
    named: Named,
    extractable: boolean,
    usages: string[],
  ): Promise<CryptoKey> {
    const [implementation, algorithm] = normalize(named);
    return reportingAs("DataError", () => {
      const material = readKey(format, data, implementation, algorithm);
      const key = new CryptoKey(implementation, { material, algorithm }, extractable, usages);
      if (format === "jwk") checkJwk(data as JsonWebKey, key);
      return key;
    });
  }

  async exportKey(format: string, key: CryptoKey): Promise<ArrayBuffer | JsonWebKey> {
    return writeKey(format, key);
  }

  async wrapKey(): Promise<never> {
    return noWrapping();
  }

  async unwrapKey(): Promise<never> {
    return noWrapping();
  }
}

expose({ SubtleCrypto });
Object.assign(crypto, { subtle: new SubtleCrypto() });
