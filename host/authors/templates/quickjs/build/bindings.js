// @ts-check
// Gives each iteration of a loop its own variables, where the engine would share them.
//
// A closure refers to a slot in its function's stack frame until the engine detaches the variable
// at the end of its scope. The engine omits that step in two cases, so that the closure sees the
// next iteration's value:
//
// - `continue` does not detach the variables in the head of `for (let …; …; …)`. It is replaced
//   with a `break` to the end of the loop's body.
// - An exception or a `return` detaches nothing until the function ends, but `catch`, or a jump in
//   `finally`, can resume the loop. The affected part of the `try` statement, called a region here,
//   moves into a function of its own.
//
// Only code in which a closure may capture such a variable changes. Every line keeps its number.

import { parse } from "acorn";
import { isFunction, walk } from "./syntax.js";

/** @typedef {import("./syntax.js").Node} Node */
/** @typedef {{ start: number, end: number, text: string, order: number }} Edit */

/**
 * Describes what a region needs from the function that it is moved out of.
 * @typedef {object} Region
 * @property {Map<string, string>} jumps For each exit label, the jump to perform after the call.
 * @property {Set<string>} variables The `var` names to declare outside the region.
 * @property {Set<string>} uses The types of the region's nodes, and "arguments" if it is replaced.
 */

/** @type {(node: Node) => boolean} */
const isLoop = (node) => /^(For|While|DoWhile)/.test(node.type);

/** @type {(node: Node) => boolean} */
const isJump = (node) => node.type === "BreakStatement" || node.type === "ContinueStatement";

/** @type {(node: Node) => boolean} */
const isClosure = (node) =>
  isFunction(node) ||
  node.type === "StaticBlock" ||
  (node.parent?.type === "PropertyDefinition" && node.parent.value === node);

/**
 * Returns `node` and its ancestors, up to but excluding the first for which `isLimit` is true.
 * @type {(node: Node, isLimit?: (node: Node) => boolean) => Node[]}
 */
function ancestors(node, isLimit = isClosure) {
  const found = [];
  for (let at = node; at && !isLimit(at); at = at.parent) found.push(at);
  return found;
}

/**
 * Returns the names that a declaration or pattern binds.
 * @type {(node: Node) => string[]}
 */
function boundNames(node) {
  if (!node) return [];
  if (node.type === "Identifier") return [node.name];
  const parts = node.declarations ?? node.properties ?? node.elements;
  if (parts) return parts.flatMap(boundNames);
  return boundNames(node.id ?? node.param ?? node.left ?? node.argument ?? node.value);
}

/**
 * Returns whether a closure in `root` mentions one of `names`. Shadowing is ignored.
 * @type {(root: Node, names: string[]) => boolean}
 */
function captures(root, names) {
  let isFound = false;
  walk(root, (closure) => {
    if (!isClosure(closure)) return true;
    walk(closure, (node) => void (isFound ||= names.includes(node.name)));
    return false;
  });
  return isFound;
}

/**
 * Returns whether a closure may capture a block-scoped variable that `root` declares.
 * @type {(root: Node) => boolean}
 */
function declaresCaptured(root) {
  /** @type {string[]} */
  const names = [];
  let hasClass = false;
  walk(root, (node) => {
    // A class keeps its private names and field initialisers in hidden variables.
    hasClass ||= node.type === "ClassBody";
    if (/Declaration|CatchClause/.test(node.type) && node.kind !== "var") {
      names.push(...boundNames(node));
    }
    return !isClosure(node);
  });
  return hasClass || captures(root, names);
}

/**
 * Returns the statement that `jump` leaves or continues.
 * @type {(jump: Node) => Node}
 */
function targetOf(jump) {
  const isBreak = jump.type === "BreakStatement";
  let target = ancestors(jump).find((it) => {
    if (jump.label) return it.type === "LabeledStatement" && it.label.name === jump.label.name;
    return isLoop(it) || (isBreak && it.type === "SwitchStatement");
  });
  if (!isBreak) while (!isLoop(target)) target = target.body;
  return target;
}

/**
 * Returns whether `node` is a block or catch clause after whose failure a loop may resume.
 * @type {(node: Node, jumps: Node[]) => boolean}
 */
function isResumable(node, jumps) {
  const { handler, finalizer } = node.parent;
  if (node === finalizer || !ancestors(node).some(isLoop)) return false;
  if (handler && node !== handler) return true;
  /** @type {(node: Node) => boolean} */
  const isInside = ({ start, end }) => finalizer?.start < start && end < finalizer.end;
  return jumps.some((jump) => isInside(jump) && !isInside(targetOf(jump)));
}

/**
 * Returns the code before and after a region's body. A jump out of the region becomes a `break` to
 * a label in the new function, so that the region's own `finally` blocks can still cancel it.
 * @type {(region: Region) => [string, string]}
 */
function enclose({ jumps, variables, uses }) {
  const yields = uses.has("YieldExpression");
  let [head, tail] = [yields ? "function* () {" : "() => {", "}"];
  if (yields && uses.has("Super")) {
    const traps = "get: (_, key) => super[key], set: (_, key, it) => (super[key] = it, true)";
    [head, tail] = [`{ __proto__: new Proxy({}, { ${traps} }), *run() {`, "} }.run"];
  }
  let call = yields ? "yield* oncue$block.call(this)" : "oncue$block()";
  if (yields || uses.has("ReturnStatement")) call = `return ${call}`;

  const exits = [["oncue$end", "break oncue$region"], ...jumps];
  const labels = exits.map(([label]) => `${label}: {`).toReversed();
  const records = exits.map((_, at) => `} oncue$exit = ${at}; return;`);
  const resumes = exits.map(([, jump], at) => `if (oncue$exit === ${at}) ${jump};`);
  const before = [
    "{ oncue$region: { let oncue$exit;",
    ...[...variables].map((name) => `var ${name};`),
    ...(uses.has("arguments") ? ["const oncue$values = arguments;"] : []),
    `const oncue$block = ${head}`,
    ...labels,
  ];
  const after = [...records, `${tail}; try { ${call}; } finally {`, ...resumes, "} } }"];
  return [`${before.join(" ")} `, ` ${after.join(" ")}`];
}

/** Collects the edits for one file. */
class Rewriter {
  /** @type {Edit[]} */
  edits = [];
  /** @type {Map<Node, Region>} */
  #regions = new Map();
  /** @type {Set<Node>} The bodies of the loops whose `continue` statements are replaced. */
  #bodies = new Set();

  /** @param {Node} program */
  constructor(program) {
    /** @type {Node[]} */
    const nodes = [];
    walk(program, (node) => void nodes.push(node));
    const jumps = nodes.filter(isJump);
    for (const node of nodes) {
      if (node.parent?.type !== "TryStatement") continue;
      if (!isResumable(node, jumps) || !declaresCaptured(node)) continue;
      this.#regions.set(node, { jumps: new Map(), variables: new Set(), uses: new Set() });
    }
    for (const node of nodes) this.#visit(node);
    for (const body of this.#bodies) this.#wrap(body, `oncue$body${body.start}: { `, " }");
    for (const [node, region] of this.#regions) {
      const [before, after] = enclose(region);
      const rethrow = `catch (oncue$error) ${before}try { throw oncue$error; } `;
      this.#wrap(node, node.type === "CatchClause" ? rethrow : before, after);
    }
  }

  /** @type {(start: number, end: number, text: string, order?: number) => void} */
  #edit(start, end, text, order = Infinity) {
    this.edits.push({ start, end, text, order });
  }

  /**
   * Surrounds a range. At one offset, inner ranges close first and outer ranges open first.
   * @type {(range: { start: number, end: number }, before: string, after: string) => void}
   */
  #wrap({ start, end }, before, after) {
    this.#edit(start, start, before, 1 / (end - start));
    this.#edit(end, end, after, -1 / (end - start));
  }

  /**
   * Returns the regions around `node` within `isLimit`, from the innermost to the outermost.
   * @type {(node: Node, isLimit?: (node: Node) => boolean) => Region[]}
   */
  #around(node, isLimit) {
    return ancestors(node, isLimit).flatMap((it) => this.#regions.get(it) ?? []);
  }

  /** @param {Node} node */
  #visit(node) {
    if (isJump(node)) {
      this.#jump(node);
    } else if (node.kind === "var") {
      this.#hoist(node);
    } else if (node.type === "ReturnStatement" || node.type === "YieldExpression") {
      for (const { uses } of this.#around(node)) uses.add(node.type);
    } else if (node.type === "Super") {
      for (const { uses } of this.#around(node, () => false)) uses.add(node.type);
    } else if (node.type === "Identifier" && node.name === "arguments") {
      this.#arguments(node);
    }
  }

  /** @param {Node} node */
  #jump(node) {
    const target = targetOf(node);
    const keyword = node.type === "BreakStatement" ? "break" : "continue";
    const original = node.label ? `${keyword} ${node.label.name}` : keyword;
    let text = original;
    const { init, body } = target;
    if (keyword === "continue" && init?.kind === "let" && captures(target, boundNames(init))) {
      this.#bodies.add(body);
      text = `break oncue$body${body.start}`;
    }
    const label = `oncue$${text.replace(" ", "$")}`;
    for (const { jumps } of this.#around(node, (it) => it === target).toReversed()) {
      jumps.set(label, text);
      text = `break ${label}`;
    }
    if (text !== original) this.#edit(node.start, node.end, `${text};`);
  }

  /**
   * Turns a `var` declaration in a region into assignments.
   * @param {Node} node
   */
  #hoist(node) {
    const outermost = this.#around(node).at(-1);
    if (!outermost) return;
    for (const name of boundNames(node)) outermost.variables.add(name);
    const start = node.start + "var".length;
    const isTarget = node.parent.left === node;
    this.#edit(node.start, start, isTarget ? "" : "void");
    if (!isTarget) this.#wrap({ start, end: node.declarations.at(-1).end }, " (", ")");
  }

  /**
   * Replaces `arguments` if a region of a generator would hide it.
   * @param {Node} node
   */
  #arguments(node) {
    const isOwner = (/** @type {Node} */ it) => it.type.startsWith("Function");
    const path = ancestors(node, isOwner);
    const outermost = path.at(-1).parent?.generator && this.#around(node, isOwner).at(-1);
    if (!outermost) return;
    outermost.uses.add("arguments");
    this.#edit(node.start, node.end, `${node.parent.shorthand ? "arguments: " : ""}oncue$values`);
  }
}

/**
 * Returns `code` with separate variables for each iteration. `code` is the result of `lowerAsync`,
 * so it has no `await`, and it runs in strict mode.
 * @param {string} code
 * @param {"commonjs" | "module"} sourceType
 */
export function separateBindings(code, sourceType) {
  const { edits } = new Rewriter(parse(code, { ecmaVersion: "latest", sourceType }));
  edits.sort((a, b) => a.start - b.start || a.order - b.order);
  let [result, copied] = ["", 0];
  for (const { start, end, text } of edits) {
    result += code.slice(copied, start) + text;
    copied = end;
  }
  return result + code.slice(copied);
}
