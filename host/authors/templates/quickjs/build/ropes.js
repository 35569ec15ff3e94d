// @ts-check
// Corrects how the QuickJS engine hashes and compares ropes. engine.js applies these patches.
//
// The engine stores a long concatenation as a rope: a tree whose leaves are flat strings. A flat
// string has the tag -7, and a rope has the tag -6. The patches change the engine itself, so they
// also cover `Map.groupBy`, the methods of sets, and code that is compiled at run time.

/** `i32.const 0x61c88647; i32.mul`, which is the engine's `hash32`. */
const HASH32 = "41c78ca28e06 6c";
/** `i32.const 7; i32.add; i32.const 1; i32.le_u`, which tests a tag for either kind of string. */
const IS_STRING = "4107 6a 4101 4d";

/** @type {import("./engine.js").Patch[]} */
export const ROPE_PATCHES = [
  // `hash_string_rope` mixes in the length of each leaf, so its result depends on the tree's shape.
  // A second `xor` with the hash of the leaf's length cancels the first.
  {
    signature: "60 027e7f 017f",
    marker: "4280808080907f 52 0d00 0b 0b 2000 a7 2001 10",
    epilogue: `2000 a7 280200 41ffffffff07 71 ${HASH32} 73`,
  },
  // `map_hash_key` must then mix in the total length, and the tag of a flat string.
  {
    signature: "60 027f7e 017f",
    edits: [
      { from: "417a", to: "4179", after: "2103 2001 4100 10" },
      { from: "", to: `2001 a7 280200 ${HASH32} 73`, after: "2102 0c06 0b 2001 a7 41db18 6c" },
    ],
  },
  // `js_relational_slow` compares a rope with a bigint as a number, which rounds it.
  {
    signature: "60 037f7f7f 017f",
    edits: [
      { before: "2005 4107 47 71 45 2001", from: "4179 46", to: IS_STRING, after: "71 45 0440" },
      { before: "0440 2005", from: "4179 47", to: `${IS_STRING} 45`, after: "0d02 2001 4177 46" },
    ],
  },
  // `js_eq_slow` compares the characters of two strings only if their tags are equal.
  {
    signature: "60 037f7f7f 017f",
    edits: [
      { before: `2206 ${IS_STRING} 0440 2001`, from: "2006 46", to: IS_STRING, after: "0d06" },
    ],
  },
];
