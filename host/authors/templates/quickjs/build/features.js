// @ts-check
// Decides which Web APIs a component gets. An API is included only if the bundle names it, so that
// a handler does not pay for what it cannot use. A name in a string or a comment counts too.

/** The modules of `oncue/` that define globals, each with a pattern for the names that need it. */
const FEATURES = {
  // The last alternative is an empty async function, which packages use to find its constructor.
  "async-functions.js":
    /Async(Generator)?(Function)?|constructor\.name|async(?= .*\) (=> )?\{\s*\})/,
  "timers.ts": /set(Timeout|Interval)|clear(Timeout|Interval)|performance/,
  "random.ts": /random|crypto|getRandomValues|randomUUID/,
  "url.js": /URL|URLSearchParams/,
  "web/date/date.ts": /(?<!instanceof )Date(?!\.(now|UTC)\b)/,
  "web/events.ts": /Event|CustomEvent|EventTarget|AbortController|AbortSignal/,
  "web/streams.ts": /(Readable|Writable|Transform|Text(De|En)coder)Stream\w*|\w+QueuingStrategy/,
  "web/blob.ts": /Blob|File|FormData/,
  "web/fetch.ts": /fetch|Headers|Request|Response/,
  "web/buffer.ts": /Buffer/,
  "web/clone.ts": /structuredClone/,
  "web/xml.ts": /DOMParser|XMLSerializer/,
  "web/crypto/subtle.ts": /subtle|CryptoKey/,
  "web/intl/intl.ts": /Intl|toLocale(Date|Time)?String/,
};

/**
 * Returns the modules that `code` needs.
 * @param {string} code
 * @returns {string[]}
 */
export function featuresOf(code) {
  return Object.entries(FEATURES)
    .filter(([, names]) => new RegExp(`\\b(?:${names.source})\\b`).test(code))
    .map(([module]) => module);
}
