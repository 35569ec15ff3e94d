// TextEncoder and TextDecoder. UTF-8 is converted by the engine's coding of URIs.

/** Bytes that are passed to one call as arguments. */
const CHUNK = 8192;

/** The engine's base64 converts between bytes and strings several times faster than a loop. */
const HAS_BASE64 = "fromBase64" in Uint8Array && "atob" in globalThis;
const { atob, btoa } = globalThis;

/** A run of bytes that starts a character; it is either whole or replaced as one. */
const SEQUENCE = new RegExp(
  [
    "[\xc2-\xdf][\x80-\xbf]",
    "(?:\xe0[\xa0-\xbf]|\xed[\x80-\x9f]|[\xe1-\xec\xee\xef][\x80-\xbf])[\x80-\xbf]?",
    "(?:\xf0[\x90-\xbf]|\xf4[\x80-\x8f]|[\xf1-\xf3][\x80-\xbf])[\x80-\xbf]{0,2}",
    "[\x80-\xff]",
  ].join("|"),
  "g",
);

/** The bytes of a buffer or of a view of one. */
export function bytesOf(source) {
  if (source instanceof ArrayBuffer) return new Uint8Array(source);
  if (!ArrayBuffer.isView(source)) throw new TypeError("expected an ArrayBuffer or a view of one");
  return new Uint8Array(source.buffer, source.byteOffset, source.byteLength);
}

/** Returns a string with one character for each byte. */
export function binaryOf(bytes) {
  if (HAS_BASE64) return atob(bytes.toBase64());
  const parts = [];
  for (let at = 0; at < bytes.length; at += CHUNK) {
    parts.push(String.fromCharCode.apply(null, bytes.subarray(at, at + CHUNK)));
  }
  return parts.join("");
}

/**
 * Returns the bytes of a string that has one character for each byte.
 * @param {string} binary
 * @returns {Uint8Array<ArrayBuffer>}
 */
export function fromBinary(binary) {
  if (HAS_BASE64) return Uint8Array.fromBase64(btoa(binary));
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

const isContinuation = (byte) => (byte & 0xc0) === 0x80;

/** The start of a character whose last bytes have not arrived. */
const INCOMPLETE =
  /(?!\xe0[\x80-\x9f]|\xed[\xa0-\xbf]|\xf0[\x80-\x8f]|\xf4[\x90-\xbf])(?:[\xc2-\xdf]|[\xe0-\xef][\x80-\xbf]?|[\xf0-\xf4][\x80-\xbf]{0,2})$/;

/** The text of a string with one character for each byte; undefined if it is not UTF-8. */
function strictly(binary) {
  try {
    return decodeURIComponent(escape(binary));
  } catch (error) {
    if (!(error instanceof URIError)) throw error;
  }
}

export class TextEncoder {
  encoding = "utf-8";

  encode(text = "") {
    return fromBinary(unescape(encodeURIComponent(String(text).toWellFormed())));
  }

  encodeInto(text, destination) {
    const bytes = this.encode(text);
    let written = Math.min(bytes.length, destination.length);
    while (written < bytes.length && isContinuation(bytes[written])) written--;
    const fitting = bytes.subarray(0, written);
    destination.set(fitting);
    return { read: strictly(binaryOf(fitting)).length, written };
  }
}

/** The characters of windows-1252 for the bytes 0x80 to 0x9f. All others are those of Latin-1. */
const WINDOWS_1252 = "€\x81‚ƒ„…†‡ˆ‰Š‹Œ\x8dŽ\x8f\x90‘’“”•–—˜™š›œ\x9džŸ";

/**
 * @typedef {object} Codec
 * @property {RegExp} labels The encoding's labels in the Encoding standard.
 * @property {(binary: string) => number} incomplete Counts the last bytes that need more input.
 * @property {(binary: string, isFatal: boolean) => string | undefined} decode Returns undefined for
 *   invalid input if `isFatal` is set.
 */

/** @type {(labels: RegExp, high: number) => Codec} `high` is the offset of a unit's high byte. */
function utf16(labels, high) {
  /** @type {Codec["incomplete"]} */
  const incomplete = (binary) => {
    const odd = binary.length % 2;
    const endsWithLead = binary.charCodeAt(binary.length - odd - 2 + high) >> 2 === 0xd8 >> 2;
    return odd + (endsWithLead ? 2 : 0);
  };
  /** @type {(pair: string) => string} */
  const unit = (pair) =>
    String.fromCharCode((pair.charCodeAt(high) << 8) | pair.charCodeAt(1 - high));
  /** @type {Codec["decode"]} */
  const decode = (binary, isFatal) => {
    const rest = incomplete(binary);
    const text = binary.slice(0, binary.length - rest).replace(/../gs, unit);
    if (isFatal && (rest > 0 || !text.isWellFormed())) return undefined;
    return text.toWellFormed() + (rest > 0 ? "\ufffd" : "");
  };
  return { labels, incomplete, decode };
}

/** @type {Record<string, Codec>} */
const CODECS = {
  "utf-8": {
    labels: /^(utf-?8|unicode-1-1-utf-8|unicode11utf8|(x-)?unicode20utf8)$/,
    incomplete: (binary) => INCOMPLETE.exec(binary.slice(-3))?.[0].length ?? 0,
    decode: (binary, isFatal) =>
      strictly(binary) ??
      (isFatal ? undefined : binary.replace(SEQUENCE, (run) => strictly(run) ?? "\ufffd")),
  },
  "utf-16le": utf16(/^(utf-16(le)?|ucs-2|iso-10646-ucs-2|csunicode|unicode(feff)?)$/, 1),
  "utf-16be": utf16(/^(utf-16be|unicodefffe)$/, 0),
  "windows-1252": {
    labels:
      /^((windows-|(x-)?cp)1252|(us-)?ascii|ansi_x3\.4-1968|(csiso)?latin1|l1|(cp|ibm)819|iso-ir-100|iso[-_]?8859-1|iso88591|iso_8859-1:1987)$/,
    incomplete: () => 0,
    decode: (binary) => binary.replace(/[\x80-\x9f]/g, (c) => WINDOWS_1252[c.charCodeAt(0) - 0x80]),
  },
};

/** @type {(label: unknown) => string} Returns the name of the encoding with this label. */
function encodingOf(label) {
  const wanted = String(label).trim().toLowerCase();
  const name = Object.keys(CODECS).find((it) => CODECS[it].labels.test(wanted));
  if (name) return name;
  const problem = `TextDecoder supports only UTF-8, UTF-16 and windows-1252 (Latin-1), not ${label}`;
  // A library may catch the error and decode the bytes with another encoding.
  console.warn(`${problem}; if a library catches this error, its text may be wrong`);
  throw new RangeError(problem);
}

export class TextDecoder {
  #held = "";
  #hasBegun = false;

  constructor(label = "utf-8", options = {}) {
    const { fatal = false, ignoreBOM = false } = options ?? {};
    this.encoding = label === "utf-8" ? label : encodingOf(label);
    Object.assign(this, { fatal, ignoreBOM });
  }

  decode(source = new Uint8Array(), options = {}) {
    const { stream = false } = options ?? {};
    const codec = CODECS[this.encoding];
    let binary = this.#held + binaryOf(bytesOf(source));
    this.#held = stream ? binary.slice(binary.length - codec.incomplete(binary)) : "";
    if (this.#held) binary = binary.slice(0, -this.#held.length);
    const dropsMark = !this.ignoreBOM && !this.#hasBegun;
    this.#hasBegun = stream && (this.#hasBegun || binary !== "");
    const text = codec.decode(binary, this.fatal);
    if (text === undefined) {
      this.#held = "";
      throw new TypeError(`the bytes are not ${this.encoding.toUpperCase()}`);
    }
    return dropsMark && text.startsWith("\ufeff") ? text.slice(1) : text;
  }
}
