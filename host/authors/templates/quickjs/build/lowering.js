// @ts-check
// Rewrites async functions as generators, which async-runtime.js drives.
//
// The engine's own async functions cannot be used. componentize-qjs never runs the engine's job
// queue during a synchronous call, and does not report rejected promises.
//
// A function's parameters and body move into the generator together, so the engine still decides
// every question of scope. Only expressions that a generator would read differently are replaced.
// Every line keeps its number, so the source map stays valid.
//
// The same pass replaces `==` and `!=`, which the engine evaluates wrongly for some long strings.
// It also converts the operand of an object spread, because the engine ignores a string there.

import { parse, tokTypes, tokenizer } from "acorn";

/** @typedef {any} Node A node of the syntax tree, in the ESTree format. */
/** @typedef {{ start: number, end: number, text: string }} Edit */
/** @typedef {(line: number) => string | undefined} PlaceOf */

/**
 * Describes the code around a node. Each set collects the `CAPTURES` that a rewritten function
 * must declare, and is absent where the original expression still has its meaning.
 * @typedef {object} Scope
 * @property {Set<string>} [lexical] For `this`, `arguments`, `new.target` and `super()`.
 * @property {Set<string>} [home] For the properties of `super`.
 * @property {boolean} [isAsyncGenerator]
 */

/** The global that globals.js defines. */
const RUNTIME = "oncue$async";

/** Arrow functions evaluate these late, because a constructor has no `this` before `super()`. */
const CAPTURES = {
  this: "() => this",
  arguments: "() => arguments",
  target: "() => new.target",
  construct: "(...values) => super(...values)",
  super: `${RUNTIME}.superOf(() => this, (key) => super[key], (key, it) => super[key] = it)`,
};

/**
 * Returns the variable through which a generator reaches the expression `name`.
 * @param {Set<string>} captures
 * @param {keyof typeof CAPTURES} name
 */
function capture(captures, name) {
  captures.add(`const oncue$${name} = ${CAPTURES[name]}; `);
  return `oncue$${name}`;
}

/**
 * Returns whether `node` is the function in `getPrototypeOf(async function* () {})`. Packages find
 * the prototype of async iterators in this way. The function is never called, so it can stay.
 * @type {(node: Node, parent: Node) => boolean}
 */
function isPrototypeProbe(node, { callee }) {
  const name = (callee?.property ?? callee)?.name ?? "";
  return node.generator && node.body.body.length === 0 && name.endsWith("getPrototypeOf");
}

/** @type {(node: Node) => boolean} */
const isMethod = (node) => node.type === "MethodDefinition" || node.method === true;

/**
 * Returns whether `node` is a call of `then` or `finally`, or of `catch` on such a call.
 * @type {(node: Node) => boolean}
 */
function isThenChain(node) {
  if (node.type === "ChainExpression") return isThenChain(node.expression);
  if (node.type !== "CallExpression" || node.callee.computed) return false;
  const name = node.callee.property?.name;
  return name === "catch" ? isThenChain(node.callee.object) : name === "then" || name === "finally";
}

/**
 * Returns the expressions whose value is discarded if the value of `node` is.
 * @type {(node: Node) => Node[]}
 */
function discarded(node) {
  if (node.operator === "void") return discarded(node.argument);
  if (node.type === "LogicalExpression") return discarded(node.right);
  if (node.type === "SequenceExpression") return node.expressions.flatMap(discarded);
  if (node.type !== "ConditionalExpression") return [node];
  return [node.consequent, node.alternate].flatMap(discarded);
}

/** @type {(node: Node) => Node} */
function withoutLabels(node) {
  return node.type === "LabeledStatement" ? withoutLabels(node.body) : node;
}

/**
 * Returns whether `node` is an `==` or `!=` that may compare two long strings.
 * @type {(node: Node) => boolean}
 */
function mayCompareStrings({ operator, left, right }) {
  if (operator !== "==" && operator !== "!=") return false;
  // Unary operators cover `typeof`, negative numbers, and esbuild's `void 0` for `undefined`.
  return ![left, right].some(
    ({ type, value, regex }) =>
      type === "UnaryExpression" || (type === "Literal" && !regex && typeof value !== "string"),
  );
}

/** Collects the edits for one file. Edits at the same offset apply in creation order. */
class Rewriter {
  #code;
  /** @type {Edit[]} */
  #edits = [];

  #placeOf;

  /**
   * @param {string} code
   * @param {PlaceOf} [placeOf]
   */
  constructor(code, placeOf) {
    this.#code = code;
    this.#placeOf = placeOf;
  }

  /** Returns the code with all edits applied. */
  result() {
    let [result, copied] = ["", 0];
    for (const { start, end, text } of this.#edits.toSorted((a, b) => a.start - b.start)) {
      result += this.#code.slice(copied, start) + text;
      copied = end;
    }
    return result + this.#code.slice(copied);
  }

  /** @type {(start: number, text: string, end?: number) => Edit} */
  #edit(start, text, end = start) {
    const edit = { start, end, text };
    this.#edits.push(edit);
    return edit;
  }

  /** @type {(start: number, end: number, pattern: RegExp, text?: string) => void} */
  #replace(start, end, pattern, text = "") {
    const replaced = this.#code.slice(start, end).replace(pattern, () => text);
    this.#edit(start, replaced, end);
  }

  /** @type {(node: Node, parent: Node, scope: Scope, grandparent?: Node) => void} */
  visit(node, parent, scope, grandparent) {
    const loop = withoutLabels(node);
    if (loop.type === "ForOfStatement" && loop.await) return this.#forAwait(node, loop, scope);
    switch (node.type) {
      case "FunctionDeclaration":
      case "FunctionExpression":
      case "ArrowFunctionExpression":
        return this.#function(node, parent, scope);
      case "ExpressionStatement":
        return this.#statement(node, parent, scope);
      case "StaticBlock":
        return this.#children(node, parent, {});
      case "AwaitExpression":
        return this.#operator(node, scope, /await/, "(yield (", "))");
      case "YieldExpression": {
        if (!scope.isAsyncGenerator) break;
        const request = `yield new ${RUNTIME}.${node.delegate ? "Delegation" : "Yield"}(`;
        return this.#operator(node, scope, /yield\*?/, request, ")");
      }
      case "ReturnStatement":
        if (!scope.isAsyncGenerator || !node.argument) break;
        // The operand is awaited inside the function, where `catch` and `finally` apply to it.
        return this.#operator(node, scope, /return/, "return yield (", ")");
      case "CallExpression":
        this.#resetDisposal(node);
        return this.#call(node, parent, scope);
      case "ChainExpression":
        return this.#call(node, parent, scope);
      case "SpreadElement":
        if (parent.type !== "ObjectExpression") break;
        this.#edit(node.start + "...".length, "Object(");
        this.#children(node, parent, scope);
        return void this.#edit(node.end, ")");
      case "BinaryExpression":
      case "AssignmentExpression":
        if (mayCompareStrings(node)) return this.#equality(node, parent, scope);
        if (!node.operator.startsWith("/") || !this.#code.endsWith("of", node.left.end)) break;
        // When the engine looks ahead, it takes a slash after `of` for a regular expression.
        this.#edit(node.left.start, "(");
        this.visit(node.left, node, scope, parent);
        this.#edit(node.left.end, ")");
        return this.visit(node.right, node, scope, parent);
      default:
        this.#reference(node, parent, scope, grandparent);
    }
    return this.#children(node, parent, scope);
  }

  /** @type {(node: Node, parent: Node, scope: Scope) => void} */
  #children(node, parent, scope) {
    for (const key in node) {
      const isName = key === "label" || ((key === "key" || key === "property") && !node.computed);
      if (isName || typeof node[key] !== "object") continue;
      // The initial value of a field has its own `this` and `super`.
      const inner = node.type === "PropertyDefinition" && key === "value" ? {} : scope;
      for (const child of Array.isArray(node[key]) ? node[key] : [node[key]]) {
        if (child?.type) this.visit(child, node, inner, parent);
      }
    }
  }

  /**
   * Makes the runtime track a `then` call of the project's own files whose result is discarded.
   * @type {(node: Node, parent: Node, scope: Scope) => void}
   */
  #statement(node, parent, scope) {
    const tracked = discarded(node.expression).flatMap((chain) => {
      const place = isThenChain(chain) && this.#placeOf?.(chain.loc.start.line - 1);
      return place ? [{ chain, place }] : [];
    });
    for (const { chain } of tracked) this.#edit(chain.start, `${RUNTIME}.track(`);
    this.#children(node, parent, scope);
    for (const { chain, place } of tracked) this.#edit(chain.end, `, ${JSON.stringify(place)})`);
  }

  /**
   * Makes the runtime watch a `then` call of the project's own files whose result may be stored.
   * @type {(node: Node, parent: Node, scope: Scope) => void}
   */
  #call(node, parent, scope) {
    // Wrapping a part of an optional chain would change where the chain stops.
    const isPart = parent.object === node || parent.callee === node;
    const isChecked = /^(ChainExpression|AwaitExpression|ExpressionStatement)$/.test(parent.type);
    const isWatched = !isPart && !isChecked && isThenChain(node);
    const place = isWatched && this.#placeOf?.(node.loc.start.line - 1);
    if (place) this.#edit(node.start, `${RUNTIME}.watch(`);
    this.#children(node, parent, scope);
    if (place) this.#edit(node.end, `, ${JSON.stringify(place)})`);
  }

  /**
   * Rewrites `a == b` as `equals(a, b)`, and `a != b` as its negation.
   * @type {(node: Node, parent: Node, scope: Scope) => void}
   */
  #equality(node, parent, scope) {
    const { left, right } = node;
    this.#edit(node.start, `${node.operator === "!=" ? "!" : ""}${RUNTIME}.equals(`);
    this.visit(left, node, scope, parent);
    // A comment may contain the operator too.
    const between = this.#code.slice(left.end, right.start);
    for (const { type, start, end } of tokenizer(between, { ecmaVersion: "latest" })) {
      if (type === tokTypes.equality) this.#edit(left.end + start, ",", left.end + end);
    }
    this.visit(right, node, scope, parent);
    this.#edit(node.end, ")");
  }

  /**
   * Replaces the `keyword` that begins `node` with `open`, and adds `close` after its operand.
   * @type {(node: Node, scope: Scope, keyword: RegExp, open: string, close: string) => void}
   */
  #operator(node, scope, keyword, open, close) {
    this.#replace(node.start, node.argument?.start ?? node.end, keyword, open);
    if (node.argument) this.visit(node.argument, node, scope);
    this.#edit(this.#code[node.end - 1] === ";" ? node.end - 1 : node.end, close);
  }

  /**
   * Replaces `node` if it refers to something that the enclosing generator hides.
   * @type {(node: Node, parent: Node, scope: Scope, grandparent: Node) => void}
   */
  #reference(node, parent, { lexical, home }, grandparent) {
    const replace = (/** @type {string} */ text) => void this.#edit(node.start, text, node.end);
    if (node.type === "Super" && parent.type === "MemberExpression") {
      const isCalled = grandparent.callee === parent && grandparent.type === "CallExpression";
      const view = isCalled || grandparent.tag === parent ? "methods" : "properties";
      if (home) replace(`${capture(home, "super")}.${view}`);
    } else if (!lexical) {
      return;
    } else if (node.type === "Super") {
      replace(capture(lexical, "construct"));
    } else if (node.type === "ThisExpression") {
      replace(`(${capture(lexical, "this")}())`);
    } else if (node.type === "MetaProperty" && node.meta.name === "new") {
      replace(`(${capture(lexical, "target")}())`);
    } else if (node.type === "Identifier" && node.name === "arguments") {
      replace(`${parent.shorthand ? "arguments: " : ""}(${capture(lexical, "arguments")}())`);
    }
  }

  /**
   * Rewrites `async function f(a) { … }` as
   * `function f(_) { return call(this, arguments, function* (a) { … }); }`.
   * @type {(node: Node, parent: Node, scope: Scope) => void}
   */
  #function(node, parent, { lexical, home }) {
    const isArrow = node.type === "ArrowFunctionExpression";
    if (!node.async || isPrototypeProbe(node, parent)) {
      return this.#children(node, parent, isArrow ? { lexical, home } : {});
    }
    const list = this.#code.indexOf("(", node.start);
    if (isMethod(parent) && parent.value === node) {
      this.#replace(parent.start, parent.key.start, /async \*?/);
    } else {
      this.#replace(node.start, list, /^async |\*/g);
    }
    const head = this.#edit(list, "");
    if (isArrow) this.#replaceArrow(node);

    /** @type {Set<string>} */
    const own = new Set();
    const inner = isArrow ? { lexical: lexical ?? own, home: home ?? own } : { home: own };
    this.#children(node, parent, { ...inner, isAsyncGenerator: node.generator });
    const place = node.generator ? undefined : this.#placeOf?.(node.loc.start.line - 1);
    const last = place ? `, ${JSON.stringify(place)}` : "";
    this.#edit(node.end, `${node.expression ? "); }" : ""}${last}); }`);

    // Placeholders keep the function's `length`.
    const names = [];
    for (const { type } of node.params) {
      if (type === "AssignmentPattern" || type === "RestElement") break;
      names.push(`oncue$${names.length}_`);
    }
    if (isArrow) names.push("...oncue$rest");
    const kind = node.generator ? "generate" : "call";
    const values = isArrow ? `undefined, [${names}]` : "this, arguments";
    // async-functions.js looks for the string at the start of the body.
    head.text =
      `(${names}) ${isArrow ? "=> " : ""}{ "oncue:${kind}"; ${[...own].join("")}` +
      `return ${RUNTIME}.${kind}(${values}, function* `;
  }

  /** @param {Node} node */
  #replaceArrow({ start, params, body, expression }) {
    // A comment may contain an arrow too.
    const from = params.at(-1)?.end ?? start;
    for (const token of tokenizer(this.#code.slice(from, body.start), { ecmaVersion: "latest" })) {
      if (token.type !== tokTypes.arrow) continue;
      this.#edit(from + token.start, expression ? "{ return (" : "", from + token.end);
    }
  }

  /**
   * Runs a plain `for … of` over one item at a time, so that the engine still handles the loop's
   * bindings, labels and jumps. `statement` is the loop with its labels.
   * @type {(statement: Node, loop: Node, scope: Scope) => void}
   */
  #forAwait(statement, loop, scope) {
    const { left, right, body } = loop;
    const start = `{ const oncue$loop = new ${RUNTIME}.Loop(); try { while (oncue$loop.continues) `;
    this.#edit(statement.start, start);
    this.#replace(loop.start, left.start, /await/);
    this.visit(left, loop, scope);
    this.#edit(right.start, "oncue$loop.take(yield (oncue$loop.isOpen || oncue$loop.open((");
    this.visit(right, loop, scope);
    this.#edit(right.end, ")), oncue$loop.next()))");
    this.visit(body, loop, scope);
    const failure = "catch (error) { yield* oncue$loop.fail(error); }";
    this.#edit(statement.end, ` } ${failure} finally { yield* oncue$loop.close(); } }`);
  }

  /**
   * Clears the `var` in which esbuild records that a block with `using` has thrown. Otherwise a
   * block that runs again, as in a retry loop, would throw the error of its previous run.
   * @param {Node} call
   */
  #resetDisposal({ callee, arguments: [, , flag, more] }) {
    if (!/^__callDispose\d*$/.test(callee.name) || flag?.type !== "Identifier" || more) return;
    this.#edit(flag.end, `, ${flag.name} = false`);
  }
}

/**
 * Returns `code` without async functions. `code` is the output of esbuild, and is not minified.
 * @param {string} code
 * @param {"commonjs" | "module"} sourceType
 * @param {PlaceOf} [placeOf] Returns the origin of a line, if that is in the project's own files.
 */
export function lowerAsync(code, sourceType, placeOf) {
  const rewriter = new Rewriter(code, placeOf);
  const locations = placeOf !== undefined;
  rewriter.visit(parse(code, { ecmaVersion: "latest", sourceType, locations }), null, {});
  return rewriter.result();
}
