// @ts-check
// Corrects what esbuild makes of async generators, `for await` and `using`. Every line keeps its
// number, so the source map stays valid. The code must not be minified.

import { readFileSync } from "node:fs";
import { transformSync, version } from "esbuild";

/** These use the engine's own promises, which are never run. Rewritten, they use promise.js. */
export const LOWERING = {
  target: "es2022",
  supported: { "async-await": false, "dynamic-import": false },
};

/** The export of async-iteration.js that replaces each of esbuild's helpers. */
const HELPERS = new Map([
  ["await", "Await"],
  ["asyncGenerator", "asyncGenerator"],
  ["yieldStar", "yieldStar"],
  ["forAwait", "forAwait"],
]);

/** A helper's name has a numeric suffix if the bundled code uses the plain name as a global. */
const DEFINITION = /^var (__([a-zA-Z]+)\d*) = (?:.*;|.*\{\n(?: .*\n)*\};)$/gm;

/** Strings and comments, keywords that open a condition, words, and punctuation. */
const TOKEN = new RegExp(
  String.raw`\s*(\/\/.*|\/\*[^]*?\*\/|"(?:\\[^]|[^"\\])*"|'(?:\\[^]|[^'\\])*'|` +
    String.raw`(?:if|for|while|switch|catch|with) \(|[.#]?[\w$\x80-\uffff]+|=>|\+\+|--|\.\.\.|\S)`,
  "y",
);
const TEMPLATE_TEXT = /(?:\\[^]|\$(?!\{)|[^`\\$])*(`|\$\{)/y;
const REGEX_REST = /((?:\\.|\[(?:\\.|[^\]\\\n])*\]|[^/\\[\n])+\/)/y;
/** The tokens after which a slash is a division. */
const OPERAND = /^(?:[\w$\x80-\uffff"'`)\]}]|[.#][^.]|\+\+|--)/;
const KEYWORD = /^(?:return|yield|throw|typeof|void|delete|case|in|of|instanceof|else|do|new)$/;

/**
 * Tells a division, which esbuild surrounds with spaces, from the start of a regular expression.
 * @param {string} previous
 * @param {string} around
 */
function isDivision(previous, around) {
  return /^ \/=? /.test(around) && OPERAND.test(previous) && !KEYWORD.test(previous);
}

/** @param {string} problem */
function mismatch(problem) {
  return new Error(
    `the kit cannot correct the async generators of esbuild ${version}: ${problem}; ` +
      "install the version of esbuild that `oncue new` writes into package.json",
  );
}

/**
 * Yields the tokens of the block that opens at `start`, each with the brackets around it.
 * @param {string} code
 * @param {number} start
 */
function* tokensOf(code, start) {
  /** @type {string[]} */
  const open = [];
  let [end, previous] = [start, ""];
  /** @param {RegExp} pattern */
  const take = (pattern) => {
    pattern.lastIndex = end;
    const match = pattern.exec(code);
    if (!match) throw mismatch(`unexpected code ${JSON.stringify(code.slice(end, end + 40))}`);
    end = pattern.lastIndex;
    return match[1];
  };
  do {
    let token = take(TOKEN);
    if (/^\/[/*]/.test(token)) continue;
    if (token === "/" && !isDivision(previous, code.slice(end - 2, end + 2))) {
      take(REGEX_REST);
      token = '""';
    }
    const closed = /^[)\]}]$/.test(token) ? open.pop() : undefined;
    if (token === "`" || closed === "${") token = take(TEMPLATE_TEXT);
    // A statement follows a condition, whereas a function body follows a parameter list.
    if (closed?.endsWith(" (")) token = "do";
    if (token === "{" && (previous === ")" || previous === "=>")) open.push("function");
    else if (/^(?:[([{]|\$\{|\w+ \()$/.test(token)) open.push(token);
    yield { token, end, open };
    previous = token;
  } while (open.length > 0);
}

/**
 * Marks each `yield*` of an async generator, and awaits the operand of each `return`. Otherwise a
 * `finally` block would run before the returned promise settles, and `catch` would miss its error.
 * @param {string} code
 * @param {Map<string, string>} names
 */
function correctGenerators(code, names) {
  const name = names.get("asyncGenerator");
  if (!name) return code;
  const calls = new RegExp(String.raw`return ${name}\(.*?, function\* (?=\()`, "g");
  /** @type {[number, string][]} */
  const insertions = [];
  for (const call of code.matchAll(calls)) {
    const parameters = [...tokensOf(code, call.index + call[0].length)];
    let depth = 0;
    for (const { token, end, open } of tokensOf(code, parameters[parameters.length - 1].end)) {
      if (open.includes("function")) continue;
      if (token === names.get("yieldStar")) {
        insertions.push([end, ".async"]);
      } else if (token === "return" && /^ [^=]/.test(code.slice(end, end + 2))) {
        insertions.push([end, ` yield new ${names.get("await")}((`]);
        depth = open.length;
      } else if (token === ";" && open.length === depth) {
        insertions.push([end - 1, "))"]);
        depth = 0;
      }
    }
  }
  insertions.sort(([left], [right]) => left - right);
  const parts = insertions.map(([at, text], n) => code.slice(insertions[n - 1]?.[0], at) + text);
  return parts.join("") + code.slice(insertions.at(-1)?.[0]);
}

/**
 * Resets the `var`s of `for await` and `using`. Otherwise a statement that runs again, as in a
 * retry loop, would throw the error of its previous run.
 * @param {string} code
 */
function resetVariables(code) {
  return code
    .replace(/, (more\d*), temp\d*, error\d*(?=; \1 = !\()/g, "$& = void 0")
    .replace(/\b(more\d*) && \((?=temp\d* = iter\d*\.return\))/g, "$&$1 = false, ")
    .replace(/__callDispose\d*\(_stack\d*, _error\d*, (_hasError\d*)(?=\))/g, "$&, $1 = false");
}

/** Returns async-iteration.js as one line that defines the variable `oncue$iteration`. */
function ownHelpers() {
  const source = readFileSync(new URL("../async-iteration.js", import.meta.url), "utf8");
  const options = { target: "es2022", globalName: "oncue$iteration", minify: true };
  return transformSync(source, { ...options, format: "iife" }).code.trim();
}

/**
 * Returns the corrected code of a bundle.
 * @param {string} code
 */
export function correctLowering(code) {
  // esbuild's helpers precede the comment that names the first module. A package may have copies.
  const modules = code.search(/^\/\/ |(?![^])/m);
  /** @type {Map<string, string>} */
  const names = new Map();
  const helpers = code.slice(0, modules).replace(DEFINITION, (definition, name, helper) => {
    if (!HELPERS.has(helper)) return definition;
    const prefix = names.size === 0 ? ownHelpers() : "";
    names.set(helper, name);
    const lines = definition.replace(/[^\n]/g, "");
    return `${prefix}var ${name} = oncue$iteration.${HELPERS.get(helper)};${lines}`;
  });
  return helpers + resetVariables(correctGenerators(code.slice(modules), names));
}

export const PROBE = `export async function* probe(a) {
  await using b = a;
  for await (const c of b) yield* await c;
  return a;
}`;

/** The corrected bundle of `PROBE`. */
const EXPECTED = `function probe(a) { return __asyncGenerator(this, null, function* () {
  var _stack = [];
  try {
    const b = __using(_stack, a, true);
    try {
      for (var iter = __forAwait(b), more, temp, error = void 0;
        more = !(temp = yield new __await(iter.next())).done; more = false) {
        const c = temp.value;
        yield* __yieldStar.async(yield new __await(c));
      }
    } catch (temp) { error = [temp]; } finally {
      try { more && (more = false, temp = iter.return) && (yield new __await(temp.call(iter))); }
      finally { if (error) throw error[0]; }
    }
    return yield new __await((a));
  } catch (_) { var _error = _, _hasError = true; } finally {
    var _promise = __callDispose(_stack, _error, _hasError, _hasError = false);
    _promise && (yield new __await(_promise));
  }
}); }`.replace(/\s/g, "");

/**
 * Throws unless every correction applies to the bundle of `PROBE`.
 * @param {string} code
 */
export function requireKnownLowering(code) {
  const corrected = correctLowering(code);
  for (const [helper, own] of HELPERS) {
    if (corrected.includes(`var __${helper} = oncue$iteration.${own};`)) continue;
    throw mismatch(`its helper __${helper} has changed`);
  }
  if (!corrected.replace(/\s/g, "").includes(EXPECTED)) throw mismatch("its output has changed");
}
