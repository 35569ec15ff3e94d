// TextEncoder and TextDecoder for UTF-8, on top of the engine's coding of URIs.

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

export class TextDecoder {
  encoding = "utf-8";
  #held = "";
  #hasBegun = false;

  constructor(label = "utf-8", { fatal = false, ignoreBOM = false } = {}) {
    if (!/^utf-?8$/i.test(label)) throw new RangeError(`only UTF-8 is decoded here, not ${label}`);
    Object.assign(this, { fatal, ignoreBOM });
  }

  decode(source = new Uint8Array(), { stream = false } = {}) {
    let binary = this.#held + binaryOf(bytesOf(source));
    this.#held = stream ? (INCOMPLETE.exec(binary.slice(-3))?.[0] ?? "") : "";
    if (this.#held) binary = binary.slice(0, -this.#held.length);
    const dropsMark = !this.ignoreBOM && !this.#hasBegun;
    this.#hasBegun = stream && (this.#hasBegun || binary !== "");
    let text = strictly(binary);
    if (text === undefined && this.fatal) throw new TypeError("the bytes are not UTF-8");
    text ??= binary.replace(SEQUENCE, (sequence) => strictly(sequence) ?? "\ufffd");
    return dropsMark && text.startsWith("\ufeff") ? text.slice(1) : text;
  }
}
