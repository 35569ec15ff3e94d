// Bundles a handler with its modules and packages into out/bundle.js, for componentize-qjs.
// Runs in Node: node oncue/bundle.js HANDLER

import { mkdirSync, writeFileSync } from "node:fs";
import { SourceMap } from "node:module";
import { build } from "esbuild";

const { outputFiles, metafile } = await build({
  entryPoints: [process.argv[2]],
  outfile: "bundle.js",
  bundle: true,
  // The body of a function, so that entry.js decides when the modules are evaluated.
  format: "cjs",
  platform: "browser",
  alias: { oncue: "./oncue/kit.ts" },
  external: ["oncue:*", "wasi:*"],
  target: "es2022",
  // These use the engine's own promises, which nobody runs. Rewritten, they use promise.js.
  supported: { "async-await": false, "dynamic-import": false },
  logOverride: { "import-is-undefined": "error" },
  sourcemap: "external",
  metafile: true,
  write: false,
}).catch((error) => {
  // esbuild has printed the faults of the sources.
  if (!error.errors) throw error;
  if (error.errors.some(({ notes }) => notes.some(({ text }) => /built into node/.test(text)))) {
    console.error("A handler has none of Node's modules; choose a package that runs in browsers.");
  }
  process.exit(1);
});

const output = (ending) => outputFiles.find((file) => file.path.endsWith(ending)).text;
const code = output(".js");
const sourceMap = new SourceMap(JSON.parse(output(".map")));
const origins = code.split("\n").map((text, line) => {
  const { originalSource, originalLine } = sourceMap.findEntry(line, text.length);
  return originalSource ? `${originalSource}:${originalLine + 1}` : "";
});
const imports = metafile.outputs["bundle.js"].imports.map(({ path }) => JSON.stringify(path));
const interfaces = [...new Set(imports)].filter((name) => /^"(oncue|wasi):/.test(name));

// Bundled apart, so that it is in the snapshot even when the handler's modules are not.
const needsUrl = /\bURL(SearchParams)?\b/.test(code);
if (needsUrl) {
  await build({ entryPoints: ["oncue/url.js"], outfile: "out/url.js", bundle: true, minify: true });
}

// The code begins on the first line, so that its line numbers are those of the source map.
mkdirSync("out", { recursive: true });
writeFileSync(
  "out/bundle.js",
  `function evaluate(module, exports, require) { ${code}}
import { start as oncue$start } from "../oncue/entry.js";
${needsUrl ? 'import "./url.js";' : ""}
${interfaces.map((name, at) => `import * as oncue$${at} from ${name};`).join("\n")}
export const { onOwnedMessage, onTrigger } = oncue$start(
  evaluate,
  { ${interfaces.map((name, at) => `${name}: oncue$${at}`).join(", ")} },
  ${JSON.stringify(origins.join("\n"))},
);
`,
);
