// @ts-check
// Tells the bundler where the modules are that do not come from npm.

import { resolve } from "node:path";

/** @type {import("esbuild").Plugin} */
export const kitModules = {
  name: "oncue",
  setup(build) {
    build.onResolve({ filter: /^oncue$/ }, () => ({ path: resolve("oncue/kit.ts") }));
    build.onResolve({ filter: /^pg$/ }, () => ({ path: resolve("oncue/pg/pg.ts") }));

    // An interface without side effects is dropped when only unused code calls it.
    build.onResolve({ filter: /^(oncue|wasi|stub):/ }, ({ path }) => ({
      path,
      external: true,
      sideEffects: false,
    }));

    // The module and the global must be the same class. The polyfill itself is "buffer/index.js".
    build.onResolve({ filter: /^(node:)?buffer$/ }, () => ({ path: "buffer", namespace: "kit" }));
    build.onLoad({ filter: /^buffer$/, namespace: "kit" }, () => ({
      contents: "module.exports = { Buffer, atob, btoa };",
    }));

    // An installed package such as `events` also stands in for `node:events`.
    build.onResolve({ filter: /^node:/ }, async ({ path, kind, resolveDir }) => {
      const found = await build.resolve(path.slice("node:".length), { kind, resolveDir });
      return found.errors.length === 0 ? found : undefined;
    });
  },
};
