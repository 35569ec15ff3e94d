// @ts-check
// Corrects what esbuild makes of async functions, async generators, `for await` and `using`. Every
// line keeps its number, so the source map stays valid. The code must not be minified.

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
  String.raw`\s*(\/\/.*|\/\*[^]*?\*\/|"[^"\\]*(?:\\[^][^"\\]*)*"|'[^'\\]*(?:\\[^][^'\\]*)*'|` +
    String.raw`(?:if|for|while|switch|catch|with) \(|[.#]?(?:[\w$\x80-\uffff]|\\u(?:\{\w+\})?)+|` +
    String.raw`=>|\+\+|--|\.\.\.|\S)`,
  "y",
);
const TEMPLATE_TEXT = /[^`\\$]*(?:(?:\\[^]|\$(?!\{))[^`\\$]*)*(`|\$\{)/y;
const REGEX_REST = /((?:\\.|\[(?:\\.|[^\]\\\n])*\]|[^/\\[\n])+\/)/y;
/** The tokens after which a slash is a division. */
const OPERAND = /^(?:[\w$\\\x80-\uffff"'`)\]}]|[.#][^.]|\+\+|--)/;
const KEYWORD = /^(?:return|yield|throw|typeof|void|delete|case|in|instanceof|else|do|new)$/;

/**
 * A token, or an opening bracket with the tokens that it encloses.
 * @typedef {{ token: string, end: number, children: Tree[], isScope: boolean }} Tree
 */
/** @typedef {[start: number, text: string, end?: number]} Edit */

/**
 * Tells a division, which esbuild surrounds with spaces, from the start of a regular expression.
 * @param {string} previous
 * @param {string} around
 */
function isDivision(previous, around) {
  return /^\S \/=? /.test(around) && OPERAND.test(previous) && !KEYWORD.test(previous);
}

/** @param {string} problem */
function mismatch(problem) {
  return new Error(
    `the kit cannot correct the async functions of esbuild ${version}: ${problem}; ` +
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
    if (token === "/" && !isDivision(previous, code.slice(end - 3, end + 2))) {
      take(REGEX_REST);
      token = '""';
    }
    const closed = /^[)\]}]$/.test(token) ? open.pop() : undefined;
    if (token === "`" || closed === "${") token = take(TEMPLATE_TEXT);
    // A statement follows a condition, whereas a function body follows a parameter list.
    if (closed?.endsWith(" (")) token = "do";
    if (token === "{" && /^(?:\)|=>|static)$/.test(previous)) open.push("function");
    else if (/^(?:[([{]|\$\{|\w+ \()$/.test(token)) open.push(token);
    yield { token, end, open };
    previous = token;
  } while (open.length > 0);
}

/**
 * Returns the tokens of the block `code` as trees, and the offsets at which a token ends. No such
 * offset is inside a literal or a comment.
 * @param {string} code
 */
function parse(code) {
  /** @type {Tree[][]} */
  const levels = [[]];
  const boundaries = new Uint8Array(code.length + 1);
  for (const { token, end, open } of tokensOf(code, 0)) {
    boundaries[end] = 1;
    if (open.length < levels.length - 1) {
      levels.pop();
      continue;
    }
    const opens = open.length === levels.length;
    const tree = { token, end, children: [], isScope: opens && open.at(-1) === "function" };
    levels[levels.length - 1].push(tree);
    if (opens) levels.push(tree.children);
  }
  return { trees: levels[0], boundaries };
}

/**
 * Returns the names that a list of parameters, declarators or pattern elements binds.
 * @param {Tree[]} list
 * @returns {string[]}
 */
function boundNames(list) {
  /** @type {(Tree | undefined)[]} */
  const targets = [undefined];
  let isDefault = false;
  for (const tree of list) {
    const last = targets.length - 1;
    if (tree.token === ";") break;
    if (!isDefault && targets[last] && /^(?:in|of)$/.test(tree.token)) break;
    if (tree.token === ",") {
      targets.push(undefined);
      isDefault = false;
    } else if (tree.token === "=") isDefault = true;
    // The last token before the default value follows any `...` or property key.
    else if (!isDefault) targets[last] = /^(?:\.\.\.|:)$/.test(tree.token) ? undefined : tree;
  }
  return targets.flatMap((tree) => {
    if (!tree) return [];
    return /^[[{]$/.test(tree.token) ? boundNames(tree.children) : [tree.token];
  });
}

/**
 * Returns the names that a function body declares with `var`.
 * @param {Tree[]} body
 * @returns {string[]}
 */
function variablesOf(body) {
  return body.flatMap(({ token, children, isScope }, at) => {
    if (token !== "var") return isScope ? [] : variablesOf(children);
    // A property may also be named `var`.
    return /^[:(=;]$/.test(body[at + 1].token) ? [] : boundNames(body.slice(at + 1));
  });
}

/**
 * Passes each parameter that an async function redeclares with `var` to the generator that now
 * holds its body. Otherwise the variable would hide the parameter and start as `undefined`. The
 * other parameters stay shared with any closures in the parameter list.
 * @param {Tree[]} trees
 * @param {(string | undefined)[]} helpers
 * @param {Tree} [enclosing] The parameter list of the function whose body is `trees`.
 * @returns {Edit[]}
 */
function passParameters(trees, helpers, enclosing) {
  return trees.flatMap(({ token, children, isScope }, at) => {
    if (!helpers.includes(token)) {
      const list = isScope ? trees[at - (trees[at - 1].token === "=>" ? 2 : 1)] : undefined;
      return passParameters(children, helpers, list);
    }
    const [values, , , , own, body] = trees[at + 1].children.slice(-6);
    // esbuild moves the whole parameter list if it may throw, or if the body uses `arguments`.
    if (values?.token !== "null") return [];
    const outer = trees[at - 1]?.token === "=>" ? trees[at - 2] : enclosing;
    if (outer?.token !== "(") throw mismatch(`a call of ${token} has no parameter list`);
    const variables = new Set(variablesOf(body.children));
    const names = boundNames(outer.children).filter((name) => variables.has(name));
    if (names.length === 0) return [];
    return [
      [values.end - "null".length, `[${names.join(", ")}]`, values.end],
      [own.end, names.join(", ")],
    ];
  });
}

/**
 * Marks each `yield*` of an async generator, and awaits the operand of each `return`. Otherwise a
 * `finally` block would run before the returned promise settles, and `catch` would miss its error.
 * @param {string} code
 * @param {Uint8Array} boundaries
 * @param {Map<string, string>} names
 */
function correctGenerators(code, boundaries, names) {
  const name = names.get("asyncGenerator");
  if (!name) return [];
  const calls = new RegExp(String.raw`return ${name}\(.*?, function\* (?=\()`, "g");
  /** @type {Edit[]} */
  const insertions = [];
  for (const call of code.matchAll(calls)) {
    if (!boundaries[call.index + "return".length]) continue;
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
  return insertions;
}

/** @type {[RegExp, (name: string) => string][]} The text to insert after each pattern. */
const RESETS = [
  [/, (more\d*), temp\d*, error\d*(?=; \1 = !\()/g, () => " = void 0"],
  [/\b(more\d*) && \((?=temp\d* = iter\d*\.return\))/g, (name) => `${name} = false, `],
  [/__callDispose\d*\(_stack\d*, _error\d*, (_hasError\d*)(?=\))/g, (name) => `, ${name} = false`],
];

/**
 * Resets the `var`s of `for await` and `using`. Otherwise a statement that runs again, as in a
 * retry loop, would throw the error of its previous run.
 * @param {string} code
 * @param {Uint8Array} boundaries
 * @returns {Edit[]}
 */
function resetVariables(code, boundaries) {
  return RESETS.flatMap(([pattern, text]) =>
    [...code.matchAll(pattern)].flatMap((match) => {
      const end = match.index + match[0].length;
      return boundaries[end] ? [[end, text(match[1])]] : [];
    }),
  );
}

/**
 * Returns the corrected code of a bundle's modules.
 * @param {string} modules
 * @param {Map<string, string>} names
 */
function correctModules(modules, names) {
  const code = `{${modules}\n}`;
  const { trees, boundaries } = parse(code);
  const edits = [
    ...passParameters(trees, [names.get("async"), names.get("asyncGenerator")]),
    ...correctGenerators(code, boundaries, names),
    ...resetVariables(code, boundaries),
  ].toSorted(([left], [right]) => left - right);
  let [result, copied] = ["", 1];
  for (const [start, text, end = start] of edits) {
    result += code.slice(copied, start) + text;
    copied = end;
  }
  return result + code.slice(copied, -2);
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
  let hasOwnHelpers = false;
  const helpers = code.slice(0, modules).replace(DEFINITION, (definition, name, helper) => {
    names.set(helper, name);
    if (!HELPERS.has(helper)) return definition;
    const own = hasOwnHelpers ? "" : ownHelpers();
    hasOwnHelpers = true;
    const lines = definition.replace(/[^\n]/g, "");
    return `${own}var ${name} = oncue$iteration.${HELPERS.get(helper)};${lines}`;
  });
  return helpers + correctModules(code.slice(modules), names);
}

export const PROBE = `export async function* probe(a) {
  await using b = a;
  for await (const c of b) yield* await c;
  return a;
}
export async function plain(a, b = 1, ...c) { var b, c; return async (d) => { var d; }; }
export async function* generator(a) { var a; }
export async function pattern({ a }) { var a; }
export async function counted(a) { var a = arguments; }`;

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
}); }
function plain(a, b = 1, ...c) { return __async(this, [b, c], function* (b, c) {
  var b, c;
  return (d) => __async(null, [d], function* (d) { var d; });
}); }
function generator(a) { return __asyncGenerator(this, [a], function* (a) { var a; }); }
function pattern(_0) { return __async(this, arguments, function* ({ a }) { var a; }); }
function counted(_0) {
  return __async(this, arguments, function* (a) { var a = arguments; });
}`.replace(/\s/g, "");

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
