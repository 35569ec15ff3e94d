// @ts-check
// Adapts axios. A handler uses its adapter for `fetch`, which ignores the options that only its
// adapter for Node implements. This module makes each of them work or fail.

/** The files that contain the adapter for `fetch` or convert a request's data. */
export const AXIOS =
  /[\\/]axios[\\/](lib.(adapters.fetch|defaults.index)|dist.(browser|esm).axios)\.c?js$/;

/** The expression with which the adapter selects the function that reads a response. */
const READER = /\bresolvers\[([\w$]+\.findKey\(resolvers, responseType\) \|\| 'text')\]/;
/** The calls with which the adapter sends a request. */
const SENDER = /\b(_?fetch)\((?=request\b|url, resolvedOptions\b)/g;

/** The functions that the adapted code calls. `oncueHooks` is an option of web/fetch.ts. */
const HELPERS = `
function oncue$reader(resolvers, type) {
  return (response, config) => {
    // Node uses the first adapter that it supports, and that for fetch returns no Buffers.
    const adapter = [config.adapter ?? "http"].flat().find((it) => it !== "xhr");
    const wantsBuffers = !/^fetch$/i.test(adapter);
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

function oncue$sender(send, config) {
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
  const oncueHooks = { keepCompressed: config.decompress === false, onRedirect };
  return (input, options) => send(input, { ...options, oncueHooks });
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

/** @type {(source: string) => string} */
export const adaptAxios = (source) =>
  source
    .replace(READER, "oncue$$reader(resolvers, $1)")
    .replace("return data.buffer;", "return oncue$$bytes(data);")
    .replace(SENDER, "oncue$$sender($1, config)(")
    .replace("throw canceledError;", "throw oncue$$timeout(canceledError, config);") + HELPERS;
