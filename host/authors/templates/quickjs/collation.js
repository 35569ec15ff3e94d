// String comparison in the default order of Node and browsers (the root collation of Unicode), for
// ASCII and for its letters with common accents. The engine's own compares code points, and the
// tables for all scripts would be larger than the engine.

/** Base characters in ascending order. A capital sorts with its small letter. */
const BASES = "\t\n\v\f\r _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$0123456789abcdefghijklmnopqrstuvwxyz";

/** Combining accents in ascending order. */
const ACCENTS = "\u0301\u0300\u0306\u0302\u030c\u030a\u0308\u030b\u0303\u0307\u0327\u0328\u0304";

/**
 * Returns the weights that are compared in turn: of base characters, of accents, and of case.
 * @param {string} text
 * @returns {number[][]}
 */
function weights(text) {
  const bases = [];
  const accents = [];
  const cases = [];
  for (const character of text.normalize("NFD")) {
    const small = character >= "A" && character <= "Z" ? character.toLowerCase() : character;
    const base = BASES.indexOf(small);
    const accent = ACCENTS.indexOf(character);
    if (base < 0 && accent < 0) {
      throw new RangeError(
        `localeCompare has no order for ${JSON.stringify(character)} here, only for ASCII and ` +
          "ASCII letters with a common accent, such as é, ñ or ü; compare with < and >, or " +
          "keys of your own",
      );
    }
    if (base >= 0) bases.push(base);
    accents.push(accent);
    cases.push(small === character ? 0 : 1);
  }
  return [bases, accents, cases];
}

/**
 * Returns -1, 0 or 1. Throws for a character whose place in the order is not known.
 * @param {string} left
 * @param {string} right
 * @returns {number}
 */
export function collate(left, right) {
  if (left === right) return 0;
  const others = weights(right);
  for (const [level, own] of weights(left).entries()) {
    const other = others[level];
    const at = own.findIndex((weight, index) => weight !== other[index]);
    const order = at < 0 || at >= other.length ? own.length - other.length : own[at] - other[at];
    if (order !== 0) return Math.sign(order);
  }
  return 0;
}
