// Verifies JSON Web Tokens with jose.

import { createRemoteJWKSet, errors, jwtVerify } from "jose";
import { Reject } from "oncue";
import * as z from "zod/mini";
import { setting, text, validate } from "./input.js";

const Body = z.object({ token: text });

/** The errors that are the token's fault. The others, such as a timeout, are retried. */
const INVALID = [
  errors.JOSEAlgNotAllowed,
  errors.JWKSNoMatchingKey,
  errors.JWSInvalid,
  errors.JWSSignatureVerificationFailed,
  errors.JWTClaimValidationFailed,
  errors.JWTExpired,
  errors.JWTInvalid,
];

/**
 * @param {unknown} body
 * @param {import("jose").JWTVerifyGetKey} key
 * @param {string[]} algorithms
 */
async function verify(body, key, algorithms) {
  const { token } = validate(Body, body);
  try {
    const options = { algorithms, audience: "jobs", requiredClaims: ["exp", "sub"] };
    return { subject: (await jwtVerify(token, key, options)).payload.sub };
  } catch (error) {
    if (!INVALID.some((kind) => error instanceof kind)) throw error;
    throw new Reject(`the token is not valid: ${error}`);
  }
}

/** @param {unknown} body */
export const withSecret = (body) =>
  verify(body, () => new TextEncoder().encode(setting("jwt-secret")), ["HS256"]);

/** @param {unknown} body */
export const withKeySet = (body) =>
  verify(body, createRemoteJWKSet(new URL(setting("jwks-url"))), ["RS256", "ES256"]);
