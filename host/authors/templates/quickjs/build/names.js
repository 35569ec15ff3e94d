// @ts-check
// Keeps the `name` of the classes and functions that the bundler renames.
//
// esbuild's `keepNames` calls a helper for every function, each time that the function is created.
// That costs fuel, and code that evaluates the result of `toString()` cannot reach the helper. So
// only the calls that change a name are kept, without the helper. Every line keeps its number.

import { parse } from "acorn";
import { walk } from "./syntax.js";

/** @typedef {import("./syntax.js").Node} Node */
/** @typedef {{ start: number, end: number, text: string }} Edit */

const HELPER = /^var (__name\d*) = \(target, value\) => __defProp/m;

/**
 * Returns the name that the language gives to `definition` in the place of the node `place`.
 * @type {(definition: Node, place: Node) => string | undefined}
 */
function naturalName(definition, place) {
  if (definition.id) return definition.id.name;
  const { type, id, left, key, computed, operator = "=" } = place.parent;
  if (type === "VariableDeclarator") return id.name;
  if (type.startsWith("Assignment")) return /^(\W\W)?=$/.test(operator) ? left.name : undefined;
  return key?.type === "Identifier" && !computed && key.name !== "__proto__" ? key.name : undefined;
}

/**
 * Returns the edits for one call of the helper.
 * @type {(call: Node, code: string) => Edit[]}
 */
function editsFor(call, code) {
  const [target, { value: name, raw }] = call.arguments;
  /** @type {(start: number, end: number, text?: string) => Edit} */
  const edit = (start, end, text = "") => {
    return { start, end, text: text + code.slice(start, end).replace(/[^\n]/g, "") };
  };
  /** @type {(open: string, close: string) => Edit[]} */
  const wrap = (open, close) => [
    edit(call.start, target.start, open),
    edit(target.end, call.end, close),
  ];
  const open = "Object.defineProperty(";
  const close = `, "name", { value: ${raw}, configurable: true })`;
  const block = call.parent.parent;

  if (target.type === "ThisExpression" && block.type === "StaticBlock" && block.body.length === 1) {
    const definition = block.parent.parent;
    if (naturalName(definition, definition) === name) return [edit(block.start, block.end)];
  } else if (target.type === "Identifier" && Array.isArray(block.body)) {
    /** @type {Node[]} */
    const statements = block.body;
    if (statements.some((it) => it.type === "FunctionDeclaration" && it.id.name === target.name)) {
      const removal = edit(call.parent.start, call.parent.end);
      if (target.name === name) return [removal];
      // Code above the declaration can already use the function.
      const { start } = statements.find((it) => !it.directive);
      return [edit(start, start, `${open}${target.name}${close}; `), removal];
    }
  } else if (target.type.includes("Function") && naturalName(target, call) === name) {
    return target.id ? wrap("(", ")") : wrap("", "");
  }
  return wrap(open, close);
}

/**
 * Returns `code`, the output of esbuild with `keepNames`, without calls of esbuild's helper.
 * @param {string} code
 * @param {"commonjs" | "module"} sourceType
 */
export function restoreNames(code, sourceType) {
  const helper = HELPER.exec(code)?.[1];
  if (!helper) return code;
  /** @type {Edit[]} */
  const edits = [];
  walk(parse(code, { ecmaVersion: "latest", sourceType }), (node) => {
    if (node.callee?.name !== helper || typeof node.arguments[1]?.value !== "string") return;
    edits.push(...editsFor(node, code));
  });
  let [result, copied] = ["", 0];
  for (const { start, end, text } of edits.toSorted((a, b) => a.start - b.start || a.end - b.end)) {
    result += code.slice(copied, start) + text;
    copied = end;
  }
  return result + code.slice(copied);
}
