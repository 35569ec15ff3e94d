// @ts-check
// Reports code that gives another result in a bundle than in Node, without throwing.

import { SourceMap } from "node:module";
import { parse } from "acorn";
import { sloppyConstructs } from "./sloppy.js";
import { isFunction, walk } from "./syntax.js";

/** @typedef {import("./syntax.js").Node} Node */
/** @typedef {{ file: string, line: number, text: string }} Difference */
/** @typedef {{ code: string, map: any, inputs: import("esbuild").Metafile["inputs"] }} Bundle */

/** @type {(file: string) => boolean} */
const isPackage = (file) => /(^|\/)node_modules\//.test(file);

/** Syntax whose parts may be skipped, or may run later. */
const UNCERTAIN = /^(Conditional|Logical|Chain|Class)|Function|Pattern$/;

/**
 * Calls `visit` for the nodes that `statement` is certain to evaluate, in the functions that it
 * calls by name too. A function is followed only up to its first branch or loop.
 * @param {Node} statement
 * @param {Map<string, Node>} functions The functions to follow. Each is removed when it is called.
 * @param {(node: Node) => void} visit
 * @returns {boolean} Whether the next statement is certain to run.
 */
function walkCertain(statement, functions, visit) {
  if (/^(?!Expression|Return).*Statement$/.test(statement.type)) return false;
  walk(statement, (node) => {
    visit(node);
    const fn = node.type === "CallExpression" && functions.get(node.callee.name);
    if (fn && !fn.async && !fn.generator) {
      functions.delete(node.callee.name);
      const body = fn.expression ? [fn.body] : fn.body.body;
      for (const it of body) if (!walkCertain(it, functions, visit)) break;
    }
    return !UNCERTAIN.test(node.type) && !/^(&&|\|\||\?\?)=$/.test(node.operator);
  });
  return statement.type !== "ReturnStatement";
}

/**
 * Returns the functions that the top level of `program` declares and never replaces, by name.
 * @type {(program: Node) => Map<string, Node>}
 */
function topLevelFunctions(program) {
  const functions = new Map();
  for (const statement of program.body) {
    if (statement.type === "FunctionDeclaration") functions.set(statement.id.name, statement);
    for (const { id, init } of statement.declarations ?? []) {
      const value = /^__name\d*$/.test(init?.callee?.name) ? init.arguments[0] : init;
      if (id.name && value && isFunction(value)) functions.set(id.name, value);
    }
  }
  walk(program, (node) => {
    if (node.type === "AssignmentExpression") functions.delete(node.left.name);
  });
  return functions;
}

/**
 * Finds top-level code that reads a `const`, `let` or class before its declaration has run, as in
 * an import cycle. Node throws, but the bundler declares them with `var`, which is undefined.
 * @type {(bundle: Bundle) => Difference[]}
 */
function earlyReads({ code, map }) {
  /** @type {Node} */
  const program = parse(code, { ecmaVersion: "latest", sourceType: "commonjs", locations: true });
  /** @type {Map<string, Node>} */
  const variables = new Map();
  for (const { declarations = [] } of program.body.toReversed()) {
    for (const { id } of declarations) if (id.name) variables.set(id.name, id);
  }
  const sourceMap = new SourceMap(map);
  /** @type {(node: Node) => any} */
  const originOf = ({ loc }) => sourceMap.findEntry(loc.start.line - 1, loc.start.column);
  /** @type {Difference[]} */
  const found = [];
  /** @type {(node: Node, runsAt: number) => void} */
  const check = (node, runsAt) => {
    const declared = node.type === "Identifier" && variables.get(node.name);
    if (!declared || runsAt >= declared.start || node.parent.id === node) return;
    const use = originOf(node);
    const { originalSource, originalLine, originalColumn } = originOf(declared);
    const source = map.sourcesContent[map.sources.indexOf(originalSource)] ?? "";
    const line = source.split("\n")[originalLine] ?? "";
    if (!/\b(const|let|class)\s+$/.test(line.slice(0, originalColumn))) return;
    const text =
      `a variable is used before its declaration at ${originalSource}:${originalLine + 1} ` +
      "has run. Declare it earlier, or remove the import cycle";
    found.push({ file: use.originalSource, line: use.originalLine + 1, text });
  };
  const functions = topLevelFunctions(program);
  for (const it of program.body) walkCertain(it, functions, (node) => check(node, it.end));
  walk(program, (node) => {
    check(node, node.start);
    // Functions and instance fields run later.
    return !isFunction(node) && (node.type !== "PropertyDefinition" || node.static);
  });
  return found;
}

/** Properties that describe a module's place in Node, and are undefined in a bundle. */
const MODULE_PROPERTY = /\b(module\.(parent|filename)|import\.meta\.(url|dirname|filename))\b/;

/** @type {(source: string, sourceType: "commonjs" | "module") => Omit<Difference, "file">[]} */
function moduleProperties(source, sourceType) {
  if (!MODULE_PROPERTY.test(source)) return [];
  let program;
  try {
    program = parse(source, { ecmaVersion: "latest", sourceType, locations: true });
  } catch {
    // The bundler has accepted the file, so it has syntax that Node does not run, such as JSX.
    return [];
  }
  /** @type {Node[]} */
  const uses = [];
  let hasOwnModule = sourceType === "module";
  walk(program, (node) => {
    const { id, params, param } = node.parent ?? {};
    hasOwnModule ||= node.name === "module" && [id, param, ...(params ?? [])].includes(node);
    if (node.object?.name === "module" || node.object?.type === "MetaProperty") uses.push(node);
  });
  return uses.flatMap(({ start, end, object, loc }) => {
    const name = MODULE_PROPERTY.exec(source.slice(start, end))?.[0];
    if (!name || (hasOwnModule && object.name === "module")) return [];
    const text = `${name} is undefined in a handler, whose modules are bundled into one file`;
    return [{ line: loc.start.line, text }];
  });
}

/**
 * Returns errors for the project's own files, and warnings for packages, which cannot be edited.
 * @param {Bundle} bundle
 * @returns {{ errors: string[], warnings: string[] }}
 */
export function differences(bundle) {
  const { map, inputs } = bundle;
  const found = earlyReads(bundle);
  for (const [at, file] of map.sources.entries()) {
    if (!/\.[cm]?js$/.test(file)) continue;
    const source = map.sourcesContent[at] ?? "";
    const isModule = inputs[file]?.format === "esm";
    // esbuild already warns about `import.meta` in the project's own files.
    if (isModule && !isPackage(file)) continue;
    const inFile = moduleProperties(source, isModule ? "module" : "commonjs");
    if (!isModule) inFile.push(...sloppyConstructs(source));
    found.push(...inFile.map((it) => ({ file, ...it })));
  }
  const [errors, warnings] = [new Set(), new Set()];
  for (const { file, line, text } of found) {
    if (isPackage(file)) warnings.add(`warning: ${file}:${line}: ${text}`);
    else errors.add(`error: ${file}:${line}: ${text}`);
  }
  return { errors: [...errors], warnings: [...warnings] };
}
