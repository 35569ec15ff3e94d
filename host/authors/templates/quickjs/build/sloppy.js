// @ts-check
// Finds code whose result silently depends on sloppy mode. Node runs a CommonJS file without
// "use strict" in that mode, but a bundle is one ES module, so all of its code is strict.
//
// Code that throws in strict mode, such as assigning to an undeclared variable, is not reported.

import { getLineInfo, parse } from "acorn";
import { isFunction, walk } from "./syntax.js";

/** @typedef {import("./syntax.js").Node} Node */
/** @typedef {[node: Node, problem: string, fix: string]} Finding */

/** @type {(statements: Node) => boolean} */
const isStrict = (statements) =>
  Array.isArray(statements) && statements.some((it) => it.directive === "use strict");

/** @type {(node: Node) => Node[]} */
const ancestors = ({ parent }) => (parent ? [parent, ...ancestors(parent)] : []);

/**
 * Returns whether the identifier or member expression `node` is assigned to.
 * @type {(node: Node) => boolean}
 */
function isWritten(node) {
  const { type, left, id, init, value, parent } = node.parent;
  if (type === "VariableDeclarator") return id === node && Boolean(init || parent.parent.right);
  if (type === "Property") return value === node && parent.type === "ObjectPattern";
  if (/^(Assignment|ForIn|ForOf)/.test(type)) return left === node;
  return /^(UpdateExpression|ArrayPattern|RestElement)$/.test(type);
}

/**
 * Returns whether the nested function or block `scope` has its own variable `name`.
 * @type {(scope: Node, name: string) => boolean}
 */
function shadows(scope, name) {
  let isFound = false;
  /** @type {(pattern: Node) => void} */
  const search = (pattern) => walk(pattern, (it) => void (isFound ||= it.name === name));
  if (scope.param) search(scope.param);
  if (isFunction(scope)) scope.params.forEach(search);
  if (!isFunction(scope) && !/^(Block|For|Switch)/.test(scope.type)) return isFound;
  walk(scope, (it) => {
    const isLocal = it.kind === "var" ? isFunction(scope) : it.parent === scope;
    if (it.declarations && isLocal) for (const { id } of it.declarations) search(id);
    return it === scope || !isFunction(it);
  });
  return isFound;
}

/** @type {(fn: Node, name: string) => Node[]} */
function usesOfParameter(fn, name) {
  /** @type {Node[]} */
  const uses = [];
  walk(fn.body, (node) => {
    if (node.type === "Identifier" && node.name === name) uses.push(node);
    return !shadows(node, name);
  });
  return uses;
}

/**
 * Returns whether `later` can run after `earlier` within one call of `fn`.
 * @type {(earlier: Node, later: Node, fn: Node) => boolean}
 */
function canFollow(earlier, later, fn) {
  const [first, second] = [earlier, later].map((node) =>
    ancestors(node).filter((it) => it.start >= fn.body.start),
  );
  if ([...first, ...second].some(isFunction)) return true;
  const common = first.filter((it) => second.includes(it));
  if (common.some((it) => /^(For|While|DoWhile)/.test(it.type))) return true;
  if (later.start < earlier.parent.end) return false;
  const { consequent, alternate } = common[0];
  if (first.includes(consequent) && second.includes(alternate)) return false;
  const returns = (/** @type {Node} */ it) => it.body?.at?.(-1)?.type === "ReturnStatement";
  return !first.some((it) => !common.includes(it) && returns(it));
}

/**
 * Returns whether `use`, a reference to `arguments`, can reach the argument at `index`.
 * @type {(use: Node, index: number) => boolean}
 */
function reaches(use, index) {
  const { object, property, computed, callee, arguments: values } = use.parent;
  if (object === use) return computed && (property.type !== "Literal" || property.value === index);
  const isSlice = /slice/i.test(callee?.object?.property?.name ?? callee?.object?.name ?? "");
  return !(isSlice && values[0] === use && values[1]?.value > index);
}

/**
 * Returns the node through which `use`, a reference to `arguments`, changes an argument.
 * @type {(use: Node) => Node | undefined}
 */
function mutationBy(use) {
  const { object, callee, arguments: values } = use.parent;
  if (object === use) return isWritten(use.parent) ? use.parent : undefined;
  const method = callee?.object?.property?.name ?? "";
  return /^((un)?shift|splice|reverse|sort)$/.test(method) && values[0] === use ? use : undefined;
}

/**
 * Finds assignments that sloppy mode shares between a parameter and `arguments`.
 * @type {(fn: Node, references: Node[]) => Finding[]}
 */
function sharedArguments(fn, references) {
  /** @type {Node[]} */
  const parameters = fn.params;
  if (references.length === 0 || parameters.some((it) => it.type !== "Identifier")) return [];
  return parameters.flatMap(({ name }, index) => {
    const uses = usesOfParameter(fn, name);
    const readers = references.filter((it) => reaches(it, index));
    const isSaved = readers.some((it) => it.parent.init === it || it.parent.right === it);
    const assignments = uses
      .filter(isWritten)
      .filter((write) => isSaved || readers.some((read) => canFollow(write, read, fn)));
    const mutations = readers
      .flatMap((it) => mutationBy(it) ?? [])
      .filter((write) => uses.some((read) => canFollow(write, read, fn)));
    const problem = `the parameter "${name}" and arguments[${index}] do not change together`;
    return [...assignments, ...mutations].map(
      (node) => /** @type {Finding} */ ([node, problem, "Assign to a new variable"]),
    );
  });
}

/**
 * Returns whether `fn` reads a parameter after a block has declared a function of the same name.
 * @type {(declaration: Node, fn: Node) => boolean}
 */
function overwritesParameter(declaration, fn) {
  const { name } = declaration.id;
  if (ancestors(declaration).find(isFunction) !== fn) return false;
  let isParameter = false;
  for (const pattern of fn.params) walk(pattern, (it) => void (isParameter ||= it.name === name));
  const isAffected = (/** @type {Node} */ use) =>
    !ancestors(use).includes(declaration.parent) && canFollow(declaration, use, fn);
  return isParameter && usesOfParameter(fn, name).some(isAffected);
}

/**
 * Returns the names that `program` declares once, and otherwise uses only in calls such as `f()`.
 * @type {(program: Node) => Set<string>}
 */
function onlyCalled(program) {
  const called = new Set();
  const others = new Map();
  walk(program, (node) => {
    if (node.type !== "Identifier") return;
    if (node.parent.type === "CallExpression" && node.parent.callee === node) called.add(node.name);
    else others.set(node.name, (others.get(node.name) ?? 0) + 1);
  });
  return new Set([...called].filter((name) => others.get(name) === 1));
}

/**
 * Returns whether the expression `this` is only forwarded, has a fallback, or tests for `new`.
 * @type {(node: Node) => boolean}
 */
const suitsBothModes = ({ parent }) =>
  /^(\|\||\?\?|instanceof)$/.test(parent.operator) ||
  /^(apply|call|bind)$/.test(parent.callee?.property?.name);

/** @type {(fn: Node, called: Set<string>) => Finding[]} */
function findingsIn(fn, called) {
  /** @type {Finding[]} */
  const findings = [];
  /** @type {Node[]} */
  const references = [];
  const call = fn.parent.callee === fn && fn.parent.type === "CallExpression" && fn.parent;
  // `(function () { return this; })() || fallback` is written for both modes.
  const hasGlobalThis = call && call.parent.type !== "LogicalExpression";
  const declaration = fn.type === "FunctionDeclaration" ? fn : fn.parent.init === fn && fn.parent;
  const isCalledByName = declaration && (declaration === fn || !fn.id);
  const hasNoReceiver = isCalledByName && called.has(declaration.id?.name);
  const isArrow = fn.type === "ArrowFunctionExpression";
  walk(fn.body, (node) => {
    const { type, parent } = node;
    if (type === "FunctionDeclaration" && parent !== fn.body && overwritesParameter(node, fn)) {
      findings.push([node, `the function "${node.id.name}" overwrites a parameter`, "Rename it"]);
    }
    if (!isArrow && type === "Identifier" && node.name === "arguments") references.push(node);
    const isThis = !isArrow && type === "ThisExpression" && parent.object !== node;
    if (isThis && (hasGlobalThis || (hasNoReceiver && !suitsBothModes(node)))) {
      findings.push([node, '"this" is undefined and not the global object', "Use globalThis"]);
    }
    return type !== "ClassBody" && (!isFunction(node) || type === "ArrowFunctionExpression");
  });
  return [...findings, ...sharedArguments(fn, references)];
}

/**
 * Returns a message for each construct in the CommonJS file `source` that needs sloppy mode.
 * @param {string} source
 * @returns {{ line: number, text: string }[]}
 */
export function sloppyConstructs(source) {
  let program;
  try {
    program = parse(source, { ecmaVersion: "latest", sourceType: "commonjs" });
  } catch {
    // The bundler has accepted the file, so it has syntax that Node does not run, such as JSX.
    return [];
  }
  if (isStrict(program.body)) return [];
  // The analysis of a function needs the `parent` of every node in it.
  walk(program, () => true);
  const called = onlyCalled(program);
  /** @type {Finding[]} */
  const findings = [];
  walk(program, (node) => {
    if (node.callee?.name === "eval" && /\b(var|function)\b/.test(node.arguments[0]?.raw ?? "")) {
      findings.push([node, "eval cannot declare variables for its caller", "Return the value"]);
    }
    if (!isFunction(node)) return node.type !== "ClassBody";
    if (isStrict(node.body.body)) return false;
    findings.push(...findingsIn(node, called));
    return true;
  });
  return findings.map(([{ start }, problem, fix]) => ({
    line: getLineInfo(source, start).line,
    text: `${problem}, because a handler runs in strict mode, unlike this file in Node. ${fix}`,
  }));
}
