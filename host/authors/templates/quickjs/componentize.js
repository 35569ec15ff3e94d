// Makes the component of out/bundle.js. Runs in Node: node oncue/componentize.js OUTPUT
//
// componentize-qjs runs the component once, and cannot link wasi:http for that: its stubs of the
// streams do not fit its real ones. So wasi:http and what it uses are built as copies named
// `stub:`, stubbed as a whole, and get their name back in the finished component. They keep another
// patch version, since no name may be imported twice.

import { cpSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { componentize } from "componentize-qjs";
import { engineOptions } from "./build/engine.js";

const read = (path) => readFileSync(path, "utf8");
const stub = (text, packages) =>
  text.replace(new RegExp(`wasi:((?:${packages})[a-z/-]*)@0\\.2\\.12`, "g"), "stub:$1@0.2.11");

rmSync("out/wit", { recursive: true, force: true });
cpSync("wit", "out/wit", { recursive: true, dereference: true });
for (const name of ["http", "io", "clocks"]) {
  const original = read(`wit/deps/${name}/${name}.wit`);
  writeFileSync(`out/wit/deps/stub-${name}.wit`, stub(original, "http|io|clocks"));
}

// Each imported function makes every instance slower to start, so the world gets only the
// interfaces that the bundle uses.
const used = JSON.parse(read("out/imports.json")).map((name) =>
  stub(name, "http").replace(/^oncue:handler\/([a-z-]+).*/, "$1"),
);
const imports = [...new Set(used)].map((name) => `\n  import ${name};`).join("");
for (const file of readdirSync("wit").filter((name) => name.endsWith(".wit"))) {
  const worlds = read(`wit/${file}`)
    .replace(/^(\s*\/\/\/.*\n)*\s*import [^\s;]+;/gm, "")
    .replace(/^world project \{/m, (start) => start + imports);
  writeFileSync(`out/wit/${file}`, stub(worlds, "http"));
}

const { component } = await componentize({
  witPath: "out/wit",
  world: "project",
  jsSource: read("out/bundle.js").replace(/^import \* as .*/gm, (line) => stub(line, "http")),
  jsPath: "out/bundle.js",
  moduleRoot: ".",
  ...engineOptions(),
}).catch((error) => {
  console.error(error.message.replace(/^.*module evaluation: Error: /, "").trimEnd());
  process.exit(1);
});
const renamed = component.toString("latin1").replace(/stub:(?=[a-z/-]+@0\.2\.11)/g, "wasi:");
writeFileSync(process.argv[2], renamed, "latin1");
