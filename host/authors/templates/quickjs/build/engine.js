// @ts-check
// Patches the QuickJS engine before a component is built from it. ropes.js has more patches.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { ROPE_PATCHES } from "./ropes.js";

/** @typedef {{ start: number, content: number, end: number }} Span */
/** @typedef {{ bytes: Buffer, types: Span, functions: Span, code: Span }} Engine */

/**
 * A change to one function, which is identified by its type and by the instructions that the patch
 * names. All types and instructions are hexadecimal.
 * @typedef {object} Patch
 * @property {string} signature The function's type.
 * @property {string} [marker] Instructions that identify the function and stay unchanged.
 * @property {{ before?: string, from: string, to: string, after?: string }[]} [edits]
 * @property {string} [epilogue] Instructions to add at the end of the function.
 */

const hex = (/** @type {string} */ text) => Buffer.from(text.replaceAll(" ", ""), "hex");

const HEADER = hex("0061736d 01000000");
const SECTION = { custom: 0, type: 1, function: 3, code: 10, last: 13 };

/**
 * Corrects the comparison of a negative bigint with a negative number. It inserts `local.get 1;
 * f64.const 0; f64.lt; i32.xor` before the `select` that orders operands with different exponents.
 *
 * The host corrects this when it loads a component, but top-level code runs during the build. The
 * instructions must match those in the host's `repair/quickjs/bigint.rs`. Otherwise the host
 * reports an unrecognised toolchain.
 * @type {Patch}
 */
const BIGINT_PATCH = {
  signature: "60 027f7c 017f",
  edits: [
    {
      before: "41ff07 6b 2202 47 0440 417f 4101 2000 2002 48",
      from: "1b",
      to: "2001 440000000000000000 63 73 1b",
    },
  ],
};

/**
 * Stops a non-ASCII name from resolving to its Latin-1 misreading, such as `é` to `Ã©`.
 *
 * `__JS_FindAtom` compares the UTF-8 bytes of a name with the Latin-1 bytes of the interned names.
 * The inserted loop returns "not found" if any byte is above 127, so `JS_NewAtomLen` decodes the
 * name first. The loop counts local 3 down from the length, which restores its initial value of 0.
 * @type {Patch}
 */
const ATOM_PATCH = {
  signature: "60 037f7f7f 017f",
  marker: "41c78ca20e 6c 73 41ffffffff00 71",
  edits: [
    {
      before: "01 057f",
      from: "",
      to:
        "2002 2203 0440 0340 2003 4101 6b 2203 2001 6a 2c0000 4100 48 0440 4100 0f 0b" +
        "2003 0d00 0b 0b",
      after: "0240 2002 45 0440 4101 2104",
    },
  ],
};

/**
 * Reads the LEB128 integer at `start`. Returns its value and the offset that follows it.
 * @type {(bytes: Buffer, start: number) => [number, number]}
 */
function integer(bytes, start) {
  let value = 0;
  let at = start;
  do value += (bytes[at] & 127) * 128 ** (at - start);
  while (bytes[at++] & 128);
  return [value, at];
}

/**
 * Returns the offsets of the length-prefixed item at `start`.
 * @type {(bytes: Buffer, start: number) => Span}
 */
function span(bytes, start) {
  const [length, content] = integer(bytes, start);
  return { start, content, end: content + length };
}

/**
 * Returns the offsets of the items in `section`. `end` returns the end of the item at an offset.
 * @type {(bytes: Buffer, section: Span, end: (start: number) => number) => [number, number][]}
 */
function items(bytes, section, end) {
  /** @type {[number, number][]} */
  const found = [];
  let [, at] = integer(bytes, section.content);
  while (at < section.end) found.push([at, (at = end(at))]);
  return found;
}

/**
 * Replaces the content of a length-prefixed item, and returns a copy of `bytes` with the change.
 * @type {(bytes: Buffer, item: Span, content: Buffer) => Buffer}
 */
function replace(bytes, item, content) {
  const length = [];
  let rest = content.length;
  for (; rest > 127; rest >>= 7) length.push((rest & 127) | 128);
  const prefix = Buffer.from([...length, rest]);
  return Buffer.concat([bytes.subarray(0, item.start), prefix, content, bytes.subarray(item.end)]);
}

/**
 * Reads the module at the start of `bytes`. A module does not record its length, but the last
 * section of an engine is `target_features`.
 * @type {(bytes: Buffer) => Engine | undefined}
 */
function readModule(bytes) {
  /** @type {Span[]} */
  const sections = [];
  for (let at = HEADER.length; bytes[at] <= SECTION.last; ) {
    const section = span(bytes, at + 1);
    if (section.end === section.content || section.end > bytes.length) return undefined;
    sections[bytes[at]] = section;
    const name = bytes[at] === SECTION.custom && span(bytes, section.content);
    at = section.end;
    if (!name || name.end > at) continue;
    if (!bytes.subarray(name.content, name.end).equals(Buffer.from("target_features"))) continue;
    const { [SECTION.type]: types, [SECTION.function]: functions, [SECTION.code]: code } = sections;
    return types && functions && code && { bytes: bytes.subarray(0, at), types, functions, code };
  }
  return undefined;
}

/**
 * Returns the engine that the option `sync` selects. The addon embeds two engines without async
 * imports. The smaller engine is for the option `optSize`.
 * @type {(addon: Buffer) => Engine | undefined}
 */
function findEngine(addon) {
  const engines = [];
  for (let at = addon.indexOf(HEADER); at >= 0; at = addon.indexOf(HEADER, at + 1)) {
    const engine = readModule(addon.subarray(at));
    if (engine?.bytes.includes("<arg_var>") && !engine.bytes.includes("[waitable-set")) {
      engines.push(engine);
    }
  }
  engines.sort((a, b) => b.bytes.length - a.bytes.length);
  return engines.length === 2 ? engines[0] : undefined;
}

/**
 * Returns the patched function, or `undefined` unless each edit matches exactly once.
 * @type {(body: Buffer, patch: Patch) => Buffer | undefined}
 */
function rewrite(body, { marker = "", edits = [], epilogue = "" }) {
  if (!body.includes(hex(marker))) return undefined;
  for (const { before = "", from, to, after = "" } of edits) {
    const faulty = hex(before + from + after);
    const at = body.indexOf(faulty);
    if (at < 0 || at !== body.lastIndexOf(faulty)) return undefined;
    const rest = body.subarray(at + faulty.length);
    body = Buffer.concat([body.subarray(0, at), hex(before + to + after), rest]);
  }
  return Buffer.concat([body.subarray(0, -1), hex(epilogue), body.subarray(-1)]);
}

/**
 * Returns the patched engine, or `undefined` unless exactly one function matches the patch.
 * @type {(engine: Engine | undefined, patch: Patch) => Engine | undefined}
 */
function correct(engine, patch) {
  if (!engine) return undefined;
  const { bytes, types, functions, code } = engine;
  const signatures = items(bytes, types, (at) => span(bytes, span(bytes, at + 1).end).end);
  const declared = items(bytes, functions, (at) => integer(bytes, at)[1]);
  const matches = items(bytes, code, (at) => span(bytes, at).end).flatMap(([start], index) => {
    const signature = signatures[integer(bytes, declared[index]?.[0])[0]];
    if (!signature || !bytes.subarray(...signature).equals(hex(patch.signature))) return [];
    const body = span(bytes, start);
    const content = rewrite(bytes.subarray(body.content, body.end), patch);
    return content ? [{ body, content }] : [];
  });
  if (matches.length !== 1) return undefined;

  const patched = replace(bytes, matches[0].body, matches[0].content);
  const growth = patched.length - bytes.length;
  return readModule(replace(bytes, code, patched.subarray(code.content, code.end + growth)));
}

/**
 * Returns the options that select the corrected engine of componentize-qjs, which the caller must
 * have imported. Prints a warning for each correction that does not match the engine.
 * @type {() => { runtimeBytes: Buffer } | { sync: true }}
 */
export function engineOptions() {
  const loaded = Object.keys(createRequire(import.meta.url).cache);
  const addons = loaded.filter((path) => /componentize-qjs[^/\\]*\.node$/.test(path));
  const engine = addons.length === 1 ? findEngine(readFileSync(addons[0])) : undefined;
  const withBigints = correct(engine, BIGINT_PATCH);
  if (!withBigints) {
    console.warn(
      "warning: this build of componentize-qjs is not recognised, so top-level code may compare " +
        "a negative bigint with a negative number wrongly. Compare them inside the handler, or " +
        "use componentize-qjs 0.5.0.",
    );
  }
  // The patches depend on each other, so either all of them apply or none does.
  const withRopes = ROPE_PATCHES.reduce(correct, withBigints ?? engine);
  if (!withRopes) {
    console.warn(
      "warning: this build of componentize-qjs is not recognised, so Map and Set may miss keys " +
        "that are long concatenated strings. Use componentize-qjs 0.5.0.",
    );
  }
  const withAtoms = correct(withRopes ?? withBigints ?? engine, ATOM_PATCH);
  if (!withAtoms) {
    console.warn(
      "warning: this build of componentize-qjs is not recognised, so a non-ASCII name such as " +
        "é may be confused with its Latin-1 misreading, Ã©. Use componentize-qjs 0.5.0.",
    );
  }
  const corrected = withAtoms ?? withRopes ?? withBigints;
  return corrected ? { runtimeBytes: corrected.bytes } : { sync: true };
}
