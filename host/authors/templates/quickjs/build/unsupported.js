// @ts-check
// Explains why a package cannot run in a handler, and what to use instead.

import { existsSync } from "node:fs";
import { builtinModules } from "node:module";

/** @typedef {import("esbuild").Message} Message */

/** @type {[RegExp, string][]} */
const FOR_PACKAGES = [
  [/^(jsonwebtoken|jws|jwa|jwks-rsa)$/, "jose"],
  [/^(got|request|needle|undici|node-fetch|follow-redirects)$/, "fetch, ky or axios"],
  [/^aws-sdk$/, "the @aws-sdk/client-* packages"],
  [/^(bcrypt|argon2)$/, "bcryptjs or @noble/hashes"],
  [/^(postgres|pg-.*|knex|sequelize|typeorm|@prisma\/.*)$/, 'the kit\'s "pg", Kysely or Drizzle'],
  [/^(better-)?sqlite3$/, 'the kit\'s "pg" or state'],
  [/^(nodemailer|(io)?redis|@redis\/.*)$/, "the service's HTTP API, or a Rust or Python handler"],
];

/** @type {[RegExp, string][]} */
const FOR_MODULES = [
  [/^crypto$/, "crypto.subtle or @noble/hashes"],
  [/^(https?|http2)$/, "fetch"],
  [/^(net|tls|dns|dgram)$/, "an HTTP API, or a Rust or Python handler with grants.sockets"],
  [/^fs$/, "state, or an imported JSON file"],
  [/^(process|os)$/, 'config() of "oncue"'],
  [/^zlib$/, "fflate"],
  [/^stream$/, "ReadableStream and TransformStream"],
  [/^timers$/, "setTimeout"],
  [/^(assert|events|punycode|string_decoder|url|util)$/, "the npm package of the same name"],
];

/**
 * Returns the alternative that `table` has for `name`.
 * @param {[RegExp, string][]} table
 * @param {string} name
 */
const alternative = (table, name) => table.find(([pattern]) => pattern.test(name))?.[1];

/**
 * Returns what an error of the bundler says that a file needs, if a handler cannot have it.
 * @param {Message} error
 * @returns {string | undefined}
 */
function missing({ text }) {
  if (/\.node"/.test(text)) return "a native add-on";
  if (/\.wasm"/.test(text)) return "WebAssembly";
  const name = /^Could not resolve "(?:node:)?([^"/]+)/.exec(text)?.[1] ?? "";
  return builtinModules.includes(name) || text.includes('"node:') ? `node:${name}` : undefined;
}

/**
 * Returns one explanation for each package or file that needs Node, and the remaining errors.
 * @param {Message[]} errors
 * @returns {{ explanations: string[], others: Message[] }}
 */
export function explain(errors) {
  /** @type {Map<string, Set<string>>} */
  const needs = new Map();
  const others = errors.filter((error) => {
    const need = missing(error);
    if (need === undefined) return true;
    const file = error.location?.file ?? "the handler";
    const owner = /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file)?.[0] ?? file;
    needs.set(owner, (needs.get(owner) ?? new Set()).add(need));
    return false;
  });
  const explanations = Array.from(needs, ([owner, found]) => {
    if (existsSync(`${owner}/binding.gyp`)) found.add("a native add-on");
    const name = owner.replace(/^.*node_modules\//, "");
    const hints = [...found].flatMap((need) => {
      const hint = alternative(FOR_MODULES, need.replace("node:", ""));
      return hint ? [`${hint} instead of ${need}`] : [];
    });
    const hint = alternative(FOR_PACKAGES, name) ?? (name === owner ? hints.join("; ") : "");
    return (
      `error: ${name} needs ${[...found].sort().join(", ")}, which a handler does not have, ` +
      `because it runs in QuickJS and not in Node; use ${hint || "a package for browsers"}`
    );
  });
  return { explanations, others };
}

/** Uses of Web APIs that a handler does not have. */
const ABSENT = /\b(WebAssembly)\.(?:instantiate|compile|Module)|\bnew (WebSocket|Worker)\(/;

/**
 * Returns a warning for each file that uses a Web API which a handler does not have. These are not
 * errors, because the file may check for the API first.
 * @param {{ sources: string[], sourcesContent: (string | null)[] }} sourceMap
 * @returns {string[]}
 */
export function absentApis({ sources, sourcesContent }) {
  return sources.flatMap((file, at) => {
    const [, module, constructor] = ABSENT.exec(sourcesContent[at] ?? "") ?? [];
    const name = module ?? constructor;
    const hint = module ? "a package in plain JavaScript" : "fetch, or another handler";
    const problem = `${file} uses ${name}, which a handler does not have`;
    return name ? [`warning: ${problem}; unless that code is optional, use ${hint}`] : [];
  });
}
