// Stands between the host and the handler. The binding takes any return for a success; here a
// message commits only when all of the handler's work, awaited or not, has ended well.

import "./globals.js";
import { fromBinding } from "./integers.js";
import { hostInterface } from "./interfaces.js";
import { runToEnd } from "./loop.js";
import { Promise } from "./promise.js";
import { show } from "./show.js";
import { snapshot } from "./snapshot.js";
import { milliseconds, record } from "./values.js";

const EXPORTS = ["onOwnedMessage", "onTrigger"];

/** The most frames of a stack that are shown, and those that are left out. */
const FRAMES = 10;
const NOT_OWN = /\((native\)|\/?oncue\/|\/out\/)/;
Error.stackTraceLimit = 3 * FRAMES;

const isFailure = (value) => ["retry", "reject", "defer"].includes(value?.tag);

/**
 * The component's exports. `evaluate` is the bundle, `interfaces` what it imports of the host, and
 * `origins` has a line for each of its lines: the file and line that it comes from.
 */
export function start(evaluate, interfaces, origins) {
  const load = () => {
    const module = { exports: {} };
    evaluate(module, module.exports, (name) => hostInterface(interfaces, name));
    const found = { onOwnedMessage: module.exports.default, ...module.exports };
    if (!EXPORTS.some((name) => typeof found[name]?.handle === "function")) {
      throw new Error('no handler; write: export default handler((message) => {}), of "oncue"');
    }
    return found;
  };
  const reporting = (work) => {
    try {
      return work();
    } catch (thrown) {
      throw forTheHost(thrown, origins);
    }
  };
  let handlers = reporting(() => snapshot(load));
  const exported = (name) => ({
    handle: (input) =>
      reporting(() => finish((handlers ??= load())[name].handle(fromBinding(input)))),
  });
  return Object.fromEntries(EXPORTS.map((name) => [name, exported(name)]));
}

/** Runs all that the handler has begun, and throws unless it ended with nothing to say. */
function finish(returned) {
  let isDone = returned === undefined;
  if (!isDone) {
    Promise.resolve(returned).then((answer) => {
      if (isFailure(answer) || answer instanceof Error) throw answer;
      if (answer !== undefined && answer !== null) {
        const kind = answer[Symbol.toStringTag] ?? typeof answer;
        throw new Error(
          `handle returned a value (${kind}), which goes nowhere; ` +
            "return nothing to commit, put a result, throw a failure",
        );
      }
      isDone = true;
    });
  }
  runToEnd(() => isDone);
  if (!isDone) throw new Error("handle waits for a promise that nothing is left to settle");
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

/** What was thrown, in a form of which the binding loses nothing. */
function forTheHost(thrown, origins) {
  if (isFailure(thrown)) return checked(thrown);
  if (!(thrown instanceof Error)) return new Error(`handle threw ${show(thrown)}`);
  const { payload } = thrown;
  if (isFailure(payload)) return checked(payload);
  if (typeof payload?.tag === "string") {
    // A call that the host refused, and nobody caught.
    const reason = typeof payload.val === "string" ? payload.val : payload.tag;
    return { tag: "retry", val: { reason, after: null } };
  }
  const lines = origins.split("\n");
  const error = new Error(show(thrown));
  const stack = String(thrown.stack).replace(
    /\/out\/bundle\.js:(\d+):\d+/g,
    (place, line) => lines[line - 1] || place,
  );
  const frames = stack.split("\n").filter((frame) => frame !== "" && !NOT_OWN.test(frame));
  error.stack = `${frames.slice(0, FRAMES).join("\n")}\n`;
  return error;
}
