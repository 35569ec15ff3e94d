// @ts-check
// Walks the syntax trees that acorn produces.

/** @typedef {any} Node A node of the syntax tree, in the ESTree format. */

/**
 * Calls `visit` for `node` and its descendants, except the names of properties and labels. Each
 * descendant gets a `parent`. If `visit` returns false, the node's children are skipped.
 * @param {Node} node
 * @param {(node: Node) => boolean | void} visit
 */
export function walk(node, visit) {
  if (visit(node) === false) return;
  for (const key in node) {
    const isName = key === "label" || ((key === "key" || key === "property") && !node.computed);
    if (isName || key === "parent" || typeof node[key] !== "object") continue;
    for (const child of Array.isArray(node[key]) ? node[key] : [node[key]]) {
      if (!child?.type) continue;
      child.parent = node;
      walk(child, visit);
    }
  }
}

/** @type {(node: Node) => boolean} */
export const isFunction = (node) => node.type.includes("Function");
