// CryptoKey, and the formats in which keys are imported and exported.

import { copy } from "../bytes.ts";
import { expose } from "../expose.ts";
import type { Algorithm, Key, Material, Parameters } from "./algorithm.ts";
import { fail, fromBase64Url, toBase64Url } from "./algorithm.ts";
import { decodeKey, encodeKey } from "./der.ts";

/** The members of a JWK that hold numbers, for each type of key. */
const MEMBERS = {
  oct: ["k"],
  RSA: ["n", "e", "d", "p", "q", "dp", "dq", "qi"],
  EC: ["x", "y", "d"],
  OKP: ["x", "d"],
};
const PUBLIC_MEMBERS = ["n", "e", "x", "y"];
export const PUBLIC_USAGES = ["verify", "encrypt", "wrapKey"];

interface Secrets extends Key {
  implementation: Algorithm;
}

/** Holds the material outside of the key, so that logging a key does not show it. */
const secrets = new WeakMap<CryptoKey, Secrets>();

export class CryptoKey {
  readonly type: "secret" | "private" | "public";
  readonly algorithm: Parameters;
  readonly extractable: boolean;
  readonly usages: readonly string[];

  constructor(
    implementation: Algorithm,
    { material, algorithm: parameters }: Key,
    extractable: boolean,
    usages: readonly string[],
  ) {
    const algorithm = { name: parameters.name, ...implementation.describe(material, parameters) };
    const type = material.k ? "secret" : material.d ? "private" : "public";
    const isAllowed = (usage: string): boolean =>
      implementation.usages.includes(usage) &&
      (type === "secret" || PUBLIC_USAGES.includes(usage) === (type === "public"));
    if (!usages.every(isAllowed) || (usages.length === 0 && type !== "public")) {
      fail("SyntaxError", `a ${type} ${algorithm.name} key cannot have the usages [${usages}]`);
    }
    this.type = type;
    this.algorithm = Object.freeze(algorithm);
    this.extractable = Boolean(extractable);
    this.usages = Object.freeze([...usages]);
    secrets.set(Object.freeze(this), { implementation, material, algorithm });
  }
}

export function secretsOf(key: CryptoKey): Secrets {
  const found = secrets.get(key);
  if (!found) throw new TypeError("the key must be a CryptoKey; call crypto.subtle.importKey");
  return found;
}

export const publicPart = (material: Material): Material =>
  Object.fromEntries(Object.entries(material).filter(([name]) => PUBLIC_MEMBERS.includes(name)));

const curveName = ({ kty }: Algorithm, { name, namedCurve }: Parameters): string | undefined =>
  kty === "OKP" ? name : kty === "EC" ? namedCurve : undefined;

/** Returns the numbers of a JWK. `checkJwk` checks its other members. */
function readJwk(jwk: JsonWebKey, { kty }: Algorithm): Material {
  if (jwk.kty !== kty) fail("DataError", `the JWK's kty must be ${kty}, not ${jwk.kty}`);
  const names = MEMBERS[kty].filter((name) => Reflect.get(jwk, name) !== undefined);
  return Object.fromEntries(names.map((name) => [name, fromBase64Url(Reflect.get(jwk, name))]));
}

/** Throws if a JWK restricts its use in a way that `key` does not respect. */
export function checkJwk(jwk: JsonWebKey, key: CryptoKey): void {
  const { implementation, algorithm } = secretsOf(key);
  const conflicts = {
    alg: jwk.alg !== undefined && !implementation.jwkNames?.(algorithm).includes(jwk.alg),
    crv: jwk.crv !== curveName(implementation, algorithm),
    ext: jwk.ext === false && key.extractable,
    key_ops: jwk.key_ops && !key.usages.every((usage) => jwk.key_ops?.includes(usage)),
    use: jwk.use !== undefined && jwk.use !== (implementation.sign ? "sig" : "enc"),
  };
  const member = Object.entries(conflicts).find(([, conflict]) => conflict)?.[0];
  if (member) fail("DataError", `the JWK's ${member} does not allow this use of ${algorithm.name}`);
}

const noFormat = (format: string, { name }: Parameters): never =>
  fail("NotSupportedError", `this ${name} key has no format "${format}"`);

export function readKey(
  format: string,
  data: unknown,
  implementation: Algorithm,
  parameters: Parameters,
): Material {
  const { encoding, kty } = implementation;
  if (format === "jwk") return readJwk(data as JsonWebKey, implementation);
  if (format === "raw" && !encoding) return { k: copy(data) };
  if (!encoding) return noFormat(format, parameters);
  if (format === "raw" && kty !== "RSA") return encoding.readPublic(copy(data), parameters);
  if (format !== "spki" && format !== "pkcs8") return noFormat(format, parameters);
  return decodeKey(format, copy(data), encoding, parameters);
}

export function writeKey(format: string, key: CryptoKey): ArrayBuffer | JsonWebKey {
  const { implementation, material, algorithm } = secretsOf(key);
  const { encoding, kty, jwkNames } = implementation;
  if (!key.extractable) fail("InvalidAccessError", "the key is not extractable");
  if (format === "jwk") {
    const crv = curveName(implementation, algorithm);
    const numbers = Object.entries(material).map(([name, it]) => [name, toBase64Url(it)]);
    const about = crv ? { crv } : { alg: jwkNames?.(algorithm)[0] };
    return { kty, ...about, ...Object.fromEntries(numbers), key_ops: [...key.usages], ext: true };
  }
  if (!encoding) return format === "raw" ? copy(material.k).buffer : noFormat(format, algorithm);
  if (format === "raw" && key.type === "public" && kty !== "RSA") {
    return copy(encoding.writePublic(material)).buffer;
  }
  if (format !== (key.type === "public" ? "spki" : "pkcs8")) noFormat(format, algorithm);
  return encodeKey(material, encoding, algorithm).buffer;
}

expose({ CryptoKey });
