// Bundles a handler with its modules and packages into out/bundle.js, and the Web APIs that it
// names into out/runtime.js, for componentize-qjs. Runs in Node: node oncue/bundle.js HANDLER

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { SourceMap } from "node:module";
import { build, formatMessages, transform } from "esbuild";
import { separateBindings } from "./build/bindings.js";
import { differences } from "./build/differences.js";
import { featuresOf } from "./build/features.js";
import { lowerAsync } from "./build/lowering.js";
import { kitModules } from "./build/modules.js";
import { restoreNames } from "./build/names.js";
import { absentApis, explain } from "./build/unsupported.js";

const TARGET = "es2022";

async function print(messages, kind) {
  const color = process.stderr.isTTY;
  for (const text of await formatMessages(messages, { kind, color })) console.error(text.trimEnd());
}

/** Returns the code, its source map, its input files, and the host interfaces that it imports. */
async function bundle(options) {
  const { outputFiles, metafile, warnings } = await build({
    outfile: "bundle.js",
    bundle: true,
    platform: "browser",
    plugins: [kitModules],
    target: TARGET,
    keepNames: true,
    // The engine's `import()` uses the engine's own promises, which are never run.
    supported: { "dynamic-import": false },
    logLevel: "silent",
    logOverride: { "import-is-undefined": "error", "suspicious-define": "silent" },
    metafile: true,
    write: false,
    ...options,
  }).catch(async (error) => {
    if (!error.errors) throw error;
    const { explanations, others } = explain(error.errors);
    await print(others, "error");
    for (const explanation of explanations) console.error(explanation);
    process.exit(1);
  });
  await print(warnings, "warning");
  const output = (ending) => outputFiles.find((file) => file.path.endsWith(ending))?.text;
  const imports = new Set(metafile.outputs["bundle.js"].imports.map(({ path }) => path));
  const interfaces = [...imports].filter((name) => /^(oncue|wasi|stub):/.test(name));
  const map = options.sourcemap && JSON.parse(output(".map"));
  return { code: output(".js"), map, inputs: metafile.inputs, interfaces };
}

/** An exception unpacks only the pages of origins that its stack refers to. */
const LINES_PER_PAGE = 256;

/** For each line of the code, the index of the file that it comes from, and its line there. */
function originsOf({ code, map }) {
  const sourceMap = new SourceMap(map);
  const files = new Map();
  const lines = code.split("\n").map((text, line) => {
    const { originalSource, originalLine } = sourceMap.findEntry(line, text.length);
    if (!originalSource) return "";
    if (!files.has(originalSource)) files.set(originalSource, files.size);
    return `${files.get(originalSource)}:${originalLine + 1}`;
  });
  const pages = [];
  for (let at = 0; at < lines.length; at += LINES_PER_PAGE) {
    pages.push(lines.slice(at, at + LINES_PER_PAGE).join(" "));
  }
  return { files: [...files.keys()], pages, pageSize: LINES_PER_PAGE };
}

/** Returns the function that gives the origin of a line, unless a package or the kit wrote it. */
function ownPlaces({ map }) {
  const sourceMap = new SourceMap(map);
  return (line) => {
    const { generatedLine, originalSource, originalLine } = sourceMap.findEntry(line, Infinity);
    const isOwn = generatedLine === line && !/^oncue[/:]|node_modules\//.test(originalSource);
    return isOwn ? `${originalSource}:${originalLine + 1}` : undefined;
  };
}

/** Returns the result of `work`, or prints its error and fails the build. */
function orExit(work) {
  try {
    return work();
  } catch (error) {
    console.error(`error: ${error.message}`);
    return process.exit(1);
  }
}

/** For `require("./dir/" + name)`, esbuild uses its own table of files, and throws this itself. */
const GLOB_MISS = /^( +throw )(new Error\("Module not found in bundle: " \+ (\w+)\);)$/gm;

/** Returns the output of esbuild, rewritten for the engine. Every line keeps its number. */
function rewrite(code, sourceType, placeOf) {
  const lowered = lowerAsync(restoreNames(code, sourceType), sourceType, placeOf);
  return separateBindings(lowered, sourceType);
}

// The body of a function, so that entry.js decides when the modules are evaluated.
const handler = await bundle({
  entryPoints: [process.argv[2]],
  format: "cjs",
  define: {
    // For browsers, esbuild would otherwise replace the variable with "development".
    "process.env.NODE_ENV": "undefined",
    // These apply only to ES modules, which would otherwise see the parameters of `evaluate`.
    module: "oncue$module",
    exports: "oncue$exports",
  },
  sourcemap: "external",
});
for (const warning of absentApis(handler.map)) console.error(warning);
const { errors, warnings } = orExit(() => differences(handler));
for (const message of [...warnings, ...errors]) console.error(message);
if (errors.length > 0) process.exit(1);

// Bundled apart, so that it is in the snapshot even when the handler's modules are not.
const features = featuresOf(handler.code).map((module) => `import "./${module}";`);
handler.code = handler.code.replace(GLOB_MISS, "$1oncue$$warnOfMissingPath($3), $2");
handler.code = orExit(() => rewrite(handler.code, "commonjs", ownPlaces(handler)));
const binding = new URL("../node_modules/componentize-qjs/package.json", import.meta.url);
const runtime = await bundle({
  stdin: {
    contents: ['export { start } from "./entry.js";', ...features].join("\n"),
    resolveDir: "oncue",
  },
  format: "esm",
  define: { ONCUE_BINDING: JSON.stringify(JSON.parse(readFileSync(binding, "utf8")).version) },
  legalComments: "eof",
  tsconfigRaw: {},
});
const minified = await transform(
  orExit(() => rewrite(runtime.code, "module")),
  { target: TARGET, minifyWhitespace: true, legalComments: "eof", lineLimit: 200 },
);

// entry.js provides the interfaces of the kit itself.
const interfaces = handler.interfaces.filter((name) => !name.startsWith("oncue:kit/"));
const names = interfaces.map((name) => JSON.stringify(name));

mkdirSync("out", { recursive: true });
writeFileSync("out/runtime.js", minified.code);
writeFileSync("out/imports.json", JSON.stringify([...interfaces, ...runtime.interfaces]));
// The code begins on the first line, so that its line numbers are those of the source map.
writeFileSync(
  "out/bundle.js",
  `function evaluate(module, exports, require, oncue$warnOfMissingPath) { ${handler.code}}
import { start as oncue$start } from "./runtime.js";
${names.map((name, at) => `import * as oncue$${at} from ${name};`).join("\n")}
export const { onOwnedMessage, onTrigger } = oncue$start(
  evaluate,
  { ${names.map((name, at) => `${name}: oncue$${at}`).join(", ")} },
  ${JSON.stringify(originsOf(handler))},
);
`,
);
