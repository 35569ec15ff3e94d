// @ts-check
// Adapts axios. A handler uses its adapter for `fetch`, which ignores the options that only its
// adapter for Node implements. This module makes each of them work or fail.

const TESTED_VERSION = "1.23";

/**
 * Each change has its file in axios's `lib/`, the behaviour that depends on it, the code to find
 * and the replacement. The files in `dist/` need all the changes.
 * @type {[file: string, subject: string, code: RegExp, replacement: string][]}
 */
const CHANGES = [
  [
    "adapters/fetch",
    "responseType and responseEncoding",
    /\bresolvers\[([\w$]+\.findKey\(resolvers, responseType\) \|\| 'text')\]/,
    "oncue$$reader(resolvers, $1)",
  ],
  [
    "adapters/fetch",
    "the options for redirects, agents and compression",
    /\b(_?fetch)\((?=request\b)/g,
    "oncue$$sender($1, config, url)(",
  ],
  [
    "adapters/fetch",
    "timeout errors",
    /throw canceledError;/,
    "throw oncue$$timeout(canceledError, config);",
  ],
  [
    "adapters/fetch",
    "the content type of a form",
    /headers\.delete\('content-type'\);/,
    "if (!data.oncue$$encode) $&",
  ],
  [
    "adapters/fetch",
    "headers with several values",
    /(?<=headers: )[\w$(]*headers\.normalize\(\).*(?=,)/,
    "oncue$$requestHeaders($&)",
  ],
  [
    "adapters/fetch",
    "response headers",
    /(?<=headers: )[\w$]+\.from\(response\.headers\)/,
    "oncue$$responseHeaders($&, config)",
  ],
  ["axios", "getAdapter", /(?<=axios\.getAdapter = )[\w$.]+/, "oncue$$getAdapter($&)"],
  ["defaults/index", "typed arrays as data", /return data\.buffer;/, "return oncue$$bytes(data);"],
  ["defaults/index", "postForm", /platform\.classes\.FormData/, 'require("form-data")'],
  [
    "helpers/toFormData",
    "toFormData",
    /new \((PlatformFormData \|\| )?FormData\)/,
    'new (require("form-data"))',
  ],
  [
    "helpers/toFormData",
    "bytes in forms",
    /if \([\w$]+\.isArrayBuffer\(value\) \|\| [\w$]+\.isTypedArray\(value\)\) \{/,
    "$& if (!useBlob) return Buffer.from(value);",
  ],
  ["helpers/toURLEncodedForm", "bytes in URL-encoded forms", /platform\.isNode && /, ""],
  [
    "adapters/fetch",
    "maxBodyLength",
    /if \([\w$]+\.isBlob\(body\)\)/,
    "if (body.oncue$$encode) return body.getLengthSync(); $&",
  ],
];

const FILES = [...CHANGES.map(([file]) => `lib/${file}`), "dist/(browser|esm)/axios"];

/** Matches the paths of the files to adapt. */
export const AXIOS = new RegExp(`/axios/(${FILES.join("|")})\\.c?js$`.replaceAll("/", "[\\\\/]"));

/** The functions that the adapted code calls. `oncueHooks` is an option of web/fetch.ts. */
const HELPERS = `
// Node uses the first adapter that it supports, and that for fetch returns no Buffers.
function oncue$isFetch(adapters) {
  return /^fetch$/i.test([adapters].flat().find((it) => it !== "xhr"));
}

function oncue$getAdapter(get) {
  return (names, ...rest) => {
    const adapter = get(names, ...rest);
    if (!oncue$isFetch(names)) return adapter;
    return (config) => adapter(Object.assign(config, { oncueIsFetch: true }));
  };
}

function oncue$imitatesHttp(config) {
  return !config.oncueIsFetch && !oncue$isFetch(config.adapter);
}

function oncue$requestHeaders(headers) {
  for (const [name, value] of Object.entries(headers)) {
    if (!Array.isArray(value)) continue;
    if (value.length === 0) delete headers[name];
    else headers[name] = value.join(/^cookie$/i.test(name) ? "; " : ", ");
  }
  return headers;
}

function oncue$responseHeaders(headers, config) {
  if (!oncue$imitatesHttp(config)) return headers;
  if (headers.has("set-cookie")) headers.set("set-cookie", [headers.get("set-cookie")].flat());
  if (config.decompress !== false) headers.delete("content-encoding", /^((x-)?gzip|deflate)$/i);
  return headers;
}

function oncue$reader(resolvers, type) {
  return (response, config) => {
    const wantsBuffers = oncue$imitatesHttp(config);
    if (wantsBuffers && type === "arrayBuffer") return response.arrayBuffer().then(Buffer.from);
    if (wantsBuffers && type === "stream") {
      const transform = (chunk, controller) => controller.enqueue(Buffer.from(chunk));
      const body = response.body ?? new Blob([]).stream();
      return body.pipeThrough(new TransformStream({ transform }));
    }
    const encoding = config.responseEncoding || "utf8";
    if (type !== "text" || /^utf-?8$/i.test(encoding)) return resolvers[type](response, config);
    return response.arrayBuffer().then((bytes) => Buffer.from(bytes).toString(encoding));
  };
}

function oncue$sender(send, config, target) {
  const fail = (code, message) => {
    throw Object.assign(new Error(message), { code });
  };
  const unsupported =
    ["httpAgent", "httpsAgent", "proxy", "socketPath", "transport", "lookup", "family", "maxRate",
      "insecureHTTPParser"].find((name) => config[name]) ??
    (Number(config.httpVersion ?? 1) !== 1 && "httpVersion");
  if (unsupported) {
    fail("ERR_NOT_SUPPORT", "the axios option " + unsupported + " is not supported, " +
      "because the host manages connections and proxies; remove the option");
  }
  const sensitive = config.sensitiveHeaders ?? [];
  if (!Array.isArray(sensitive) || sensitive.some((name) => typeof name !== "string")) {
    fail("ERR_BAD_OPTION_VALUE", "sensitiveHeaders must be an array of strings");
  }
  const onRedirect = (headers, count, isCrossOrigin) => {
    if (config.maxRedirects && count > config.maxRedirects) {
      fail("ERR_FR_TOO_MANY_REDIRECTS", "Maximum number of redirects exceeded");
    }
    if (config.beforeRedirect) {
      fail("ERR_NOT_SUPPORT", "the redirect was not followed, because the axios option " +
        "beforeRedirect is not supported; set maxRedirects to 0 and follow it yourself");
    }
    if (isCrossOrigin) for (const name of sensitive) headers.delete(name);
  };
  const singleValued = oncue$imitatesHttp(config) ? ["age", "authorization", "content-length",
    "content-type", "etag", "expires", "last-modified", "location", "retry-after", "server"] : [];
  const oncueHooks = { keepCompressed: config.decompress === false, onRedirect, singleValued };
  return (request, options) => {
    const { data } = config, { headers } = request, url = new URL(request.url);
    if (headers.has("host") && new URL("//" + headers.get("host"), url).host !== url.host) {
      fail("ERR_NOT_SUPPORT", "the header Host must match the URL; put the server in the URL");
    }
    if (config.paramsSerializer && /[#\\t\\r\\n]/.test(String(target).replace(config.url, ""))) {
      fail("ERR_NOT_SUPPORT", "a #, tab or line break would be cut from the query; " +
        "make paramsSerializer encode it");
    }
    if (oncue$imitatesHttp(config) && data instanceof Blob && data.size > 0) {
      headers.set("content-type", data.type || "application/octet-stream");
    } else if (oncue$imitatesHttp(config) && typeof data === "string") {
      if (config.headers?.get && !config.headers.get("content-type")) headers.delete("content-type");
    }
    return send(request, { ...options, oncueHooks }).then((response) => {
      request.res = { responseUrl: response.url };
      return response;
    });
  };
}

// axios would send all the memory behind a view, which can include other data.
function oncue$bytes({ buffer, byteOffset, byteLength }) {
  return buffer.slice(byteOffset, byteOffset + byteLength);
}

function oncue$timeout(error, config) {
  if (error.code !== "ETIMEDOUT") return error;
  if (config.timeoutErrorMessage) error.message = config.timeoutErrorMessage;
  if (!config.transitional?.clarifyTimeoutError) error.code = "ECONNABORTED";
  return error;
}`;

/**
 * Returns the adapted file, and a warning for each change whose code this version of axios lacks.
 * @param {string} path
 * @param {string} source
 * @returns {import("esbuild").OnLoadResult}
 */
export function adaptAxios(path, source) {
  const name = AXIOS.exec(path)?.[1].replaceAll("\\", "/");
  const warnings = [];
  for (const [file, subject, code, replacement] of CHANGES) {
    if (name !== `lib/${file}` && !name?.startsWith("dist/")) continue;
    if (source.search(code) < 0) {
      const problem = `the kit cannot fully adapt this version of axios, so ${subject} may differ`;
      warnings.push({ text: `${problem} from Node; install axios ${TESTED_VERSION}` });
    }
    source = source.replace(code, replacement);
  }
  return { contents: source + HELPERS, warnings };
}
