// Stands between the host and the handler. The binding takes any return for a success; here a
// message commits only when all of the handler's work, awaited or not, has ended well.

import "./globals.js";
import { requireAwaited } from "./frames.js";
import { fromBinding } from "./integers.js";
import {
  guardResources,
  hostInterface,
  logPendingWarnings,
  warnOfMissingPath,
} from "./interfaces.js";
import { runToEnd, unfinished, unit } from "./loop.js";
import { Promise } from "./promise.js";
import { show } from "./show.js";
import { snapshot } from "./snapshot.js";
import { milliseconds, record } from "./values.js";

const EXPORTS = ["onOwnedMessage", "onTrigger"];

/** The most frames of a stack that are shown, and those that are left out. */
const FRAMES = 10;
const NOT_OWN = /\((native\)|\/?oncue\/|\/out\/)/;
Error.stackTraceLimit = 3 * FRAMES;

/** The most characters of an exception's message. The host finds it only near the end of output. */
const MESSAGE = 500;

const isFailure = (value) => ["retry", "reject", "defer"].includes(value?.tag);

/**
 * The component's exports. `evaluate` is the bundle, `interfaces` what it imports of the host, and
 * `origins` says from which file and line each of its lines comes.
 */
export function start(evaluate, interfaces, origins) {
  guardResources(interfaces);
  const provided = { ...interfaces, "oncue:kit/loop": { unfinished, unit } };
  const load = () => {
    const module = { exports: {} };
    evaluate(module, module.exports, (name) => hostInterface(provided, name), warnOfMissingPath);
    const found = { onOwnedMessage: module.exports.default, ...module.exports };
    if (!EXPORTS.some((name) => typeof found[name]?.handle === "function")) {
      throw new Error('no handler; write: export default handler((message) => {}), of "oncue"');
    }
    return found;
  };
  let handlers;
  try {
    handlers = snapshot(load);
  } catch (thrown) {
    throw forTheHost(thrown, origins);
  }
  const exported = (name, convert) => ({
    handle(input) {
      try {
        logPendingWarnings();
        handlers ??= load();
        unit.number++;
        const returned = handlers[name].handle(convert ? convert(input) : input);
        if (returned === undefined) runToEnd(hasReturned);
        else finish(returned);
        requireAwaited(unit.number + 1);
      } catch (thrown) {
        throw forTheHost(thrown, origins);
      }
    },
  });
  return { onOwnedMessage: exported(EXPORTS[0]), onTrigger: exported(EXPORTS[1], fromBinding) };
}

const hasReturned = () => true;

/** Runs all that the handler has begun, and throws unless it ended with nothing to say. */
function finish(returned) {
  let isDone = false;
  Promise.resolve(returned).then((answer) => {
    if (isFailure(answer) || answer instanceof Error) throw answer;
    if (answer !== undefined && answer !== null) {
      const kind = answer[Symbol.toStringTag] ?? typeof answer;
      throw new Error(
        `handler returned a value (${kind}), but return values are not used; ` +
          "call put() to send a result, return nothing to commit, or throw to fail",
      );
    }
    isDone = true;
  });
  runToEnd(() => isDone);
  if (!isDone) throw new Error("handler waits for a promise that nothing is left to settle");
}

/** A slip in a retry must not hide why the handler failed: it is told after the reason. */
function retry(fields) {
  const reason = show(fields?.reason ?? "no reason given");
  try {
    return { reason, ...record(fields, "retry", { reason: show, after: milliseconds }) };
  } catch (slip) {
    return { reason: `${reason} (in this retry, ${slip.message})` };
  }
}

/** A failure in the exact types that the binding needs, or the error that says what is wrong. */
function checked({ tag, val }) {
  try {
    if (tag === "defer") return { tag, val: milliseconds(val, "defer") };
    if (tag === "reject") return { tag, val: show(val) };
    const isRecord = typeof val === "object" && !(val instanceof Error);
    return { tag, val: retry(isRecord ? val : { reason: val }) };
  } catch (error) {
    return error;
  }
}

/** Returns the source file and line of a line of the bundle, counted from 0. */
function originOf(line, { files, pages, pageSize }) {
  const origin = pages[Math.floor(line / pageSize)]?.split(" ")[line % pageSize];
  return origin?.replace(/^\d+/, (file) => files[file]);
}

/** What was thrown, in a form of which the binding loses nothing. */
function forTheHost(thrown, origins) {
  if (isFailure(thrown)) return checked(thrown);
  if (!(thrown instanceof Error)) return new Error(`handler threw ${show(thrown)}`);
  const { payload } = thrown;
  if (isFailure(payload)) return checked(payload);
  if (typeof payload?.tag === "string") {
    // A call that the host refused, and nobody caught.
    const reason = typeof payload.val === "string" ? payload.val : payload.tag;
    return { tag: "retry", val: { reason, after: null } };
  }
  const text = show(thrown);
  // A word is not cut, because the host could not redact half of a secret.
  const words = text.slice(0, text.lastIndexOf(" ", MESSAGE) + 1);
  const error = new Error(text.length > MESSAGE ? `${words}...` : text);
  const stack = String(thrown.stack).replace(
    /\/out\/bundle\.js:(\d+):\d+/g,
    (place, line) => originOf(line - 1, origins) || place,
  );
  const frames = stack.split("\n").filter((frame) => frame !== "" && !NOT_OWN.test(frame));
  error.stack = `${frames.slice(0, FRAMES).join("\n")}\n`;
  return error;
}
