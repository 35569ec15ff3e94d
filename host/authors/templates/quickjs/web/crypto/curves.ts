// Signatures on elliptic curves: ECDSA and Ed25519.

import { ed25519 } from "@noble/curves/ed25519.js";
import { p256, p384, p521 } from "@noble/curves/nist.js";
import { hexToBytes } from "@noble/hashes/utils.js";
import { type Bytes, concat, copy } from "../bytes.ts";
import type { Algorithm, Material, Parameters } from "./algorithm.ts";
import { fail, hashOf, lookUp, required } from "./algorithm.ts";
import * as der from "./der.ts";

const CURVES = {
  "P-256": { ecdsa: p256, size: 32, oid: "06082a8648ce3d030107", jwkName: "ES256" },
  "P-384": { ecdsa: p384, size: 48, oid: "06052b81040022", jwkName: "ES384" },
  "P-521": { ecdsa: p521, size: 66, oid: "06052b81040023", jwkName: "ES512" },
};
const EC_PUBLIC_KEY = "06072a8648ce3d0201";
/** The tag of the public key within a private one. */
const CONTEXT_1 = 0xa1;

// The library would build a large table at its first use, which means for every message.
for (const { Point } of [p256, p384, p521, ed25519]) Point.BASE.precompute(1);

const curveOf = ({ namedCurve }: Parameters) => lookUp(CURVES, required(namedCurve, "namedCurve"));
const pointOf = ({ x, y }: Material): Bytes => concat([Uint8Array.of(4), x, y]);

function fromPoint(point: Uint8Array, parameters: Parameters): Material {
  const [, { ecdsa, size }] = curveOf(parameters);
  const whole = copy(ecdsa.Point.fromBytes(point).toBytes(false));
  return { x: whole.subarray(1, 1 + size), y: whole.subarray(1 + size) };
}

function fromScalar(d: Uint8Array, parameters: Parameters): Material {
  const point = curveOf(parameters)[1].ecdsa.getPublicKey(d, false);
  return { ...fromPoint(point, parameters), d: copy(d) };
}

/** Web Crypto lets the caller choose the hash, and accepts both forms of a signature. */
const OPTIONS = { prehash: false, lowS: false };

const ECDSA: Algorithm = {
  kty: "EC",
  usages: ["sign", "verify"],
  encoding: {
    identifier: (parameters) => copy(hexToBytes(EC_PUBLIC_KEY + curveOf(parameters)[1].oid)),
    readPublic: fromPoint,
    readPrivate: (bytes, parameters) =>
      fromScalar(der.readSequence(bytes, der.INTEGER, der.OCTET_STRING)[1], parameters),
    writePublic: pointOf,
    writePrivate: (material) =>
      der.write(
        der.SEQUENCE,
        der.writeUnsigned(Uint8Array.of(1)),
        der.write(der.OCTET_STRING, material.d),
        der.write(CONTEXT_1, der.writeBits(pointOf(material))),
      ),
  },
  describe(material, parameters) {
    const [namedCurve, { ecdsa, size }] = curveOf(parameters);
    const { x, y, d = x } = material;
    if ([x, y, d].some((it) => it?.length !== size)) fail("DataError", `not a ${namedCurve} key`);
    ecdsa.Point.fromBytes(pointOf(material));
    return { namedCurve };
  },
  jwkNames: (algorithm) => [curveOf(algorithm)[1].jwkName],
  generate: (parameters) =>
    fromScalar(curveOf(parameters)[1].ecdsa.utils.randomSecretKey(), parameters),
  sign: ({ material, algorithm }, data, parameters) =>
    curveOf(algorithm)[1].ecdsa.sign(hashOf(parameters)[1](data), material.d, OPTIONS),
  verify({ material, algorithm }, signature, data, parameters) {
    const [, { ecdsa, size }] = curveOf(algorithm);
    const digest = hashOf(parameters)[1](data);
    if (signature.length !== 2 * size) return false;
    return ecdsa.verify(signature, digest, pointOf(material), OPTIONS);
  },
};

const fromSeed = (d: Uint8Array): Material => ({ x: copy(ed25519.getPublicKey(d)), d: copy(d) });

const ED25519: Algorithm = {
  kty: "OKP",
  usages: ["sign", "verify"],
  encoding: {
    identifier: () => copy(hexToBytes("06032b6570")),
    readPublic: (x) => ({ x }),
    readPrivate: (bytes) => fromSeed(der.read(bytes, der.OCTET_STRING)[0]),
    writePublic: ({ x }) => x,
    writePrivate: ({ d }) => der.write(der.OCTET_STRING, d),
  },
  describe({ x, d = x }) {
    if (x?.length !== 32 || d.length !== 32) fail("DataError", "not an Ed25519 key");
    return {};
  },
  jwkNames: () => ["Ed25519", "EdDSA"],
  generate: () => fromSeed(ed25519.utils.randomSecretKey()),
  sign: ({ material }, data) => ed25519.sign(data, material.d),
  verify: ({ material }, signature, data) =>
    signature.length === 64 && ed25519.verify(signature, data, material.x, { zip215: false }),
};

export const ELLIPTIC: Record<string, Algorithm> = { ECDSA, Ed25519: ED25519 };
