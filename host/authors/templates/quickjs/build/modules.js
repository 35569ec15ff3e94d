// @ts-check
// Tells the bundler where the modules are that do not come from npm, and adapts libraries.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { AXIOS, adaptAxios } from "./axios.js";

/** The files in which Drizzle converts the value of a JSON column with `JSON.stringify`. */
const DRIZZLE_JSON = /[\\/]drizzle-orm[\\/]pg-core[\\/]columns[\\/]jsonb?\.c?js$/;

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

    build.onLoad({ filter: AXIOS }, ({ path }) => adaptAxios(path, readFileSync(path, "utf8")));

    // The package's own file for browsers exports the standard class, which changes line breaks.
    build.onLoad({ filter: /[\\/]form-data[\\/]lib[\\/]browser\.js$/ }, ({ path }) => {
      const form = fileURLToPath(new URL("../web/form-data.ts", import.meta.url));
      const types = JSON.stringify(createRequire(path)("mime-types").types);
      const load = `module.exports = require(${JSON.stringify(form)}).Form;`;
      return { contents: `${load} module.exports.types = ${types};` };
    });

    // The driver gets only the text, in which NaN is already null and a Map is already empty.
    build.onLoad({ filter: DRIZZLE_JSON }, ({ path }) => {
      const toJson = `require(${JSON.stringify(resolve("oncue/json.ts"))}).toJson`;
      const checked = () => `(value === undefined ? value : ${toJson}(value))`;
      return { contents: readFileSync(path, "utf8").replace("JSON.stringify(value)", checked) };
    });

    // An installed package such as `events` also stands in for `node:events`.
    build.onResolve({ filter: /^node:/ }, async ({ path, kind, resolveDir }) => {
      const found = await build.resolve(path.slice("node:".length), { kind, resolveDir });
      return found.errors.length === 0 ? found : undefined;
    });
  },
};
