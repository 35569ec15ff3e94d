// The host's interfaces as the bundle imports them.

import { needInstance } from "./snapshot.js";

const QUEUES = "oncue:handler/queues@0.1.0";
const GET_OPTIONS = ["queue", "wait", "id", "correlationId"];
const PUT_OPTIONS = [
  ...["correlationId", "replyTo", "group", "groupSequence", "priority", "persistent"],
  ...["contentType", "properties", "delay", "expiry", "idempotencyKey"],
];
/** What else a message's metadata has, which may be spread into the options of a put. */
const METADATA = "id putTime expires backoutCount attemptsLeft hopCount putBy size".split(" ");

/** The binding passes over a field that it does not know, such as a misspelt idempotency key. */
function checkNames(options, known, tolerated = []) {
  for (const name in options) {
    if (!known.includes(name) && !tolerated.includes(name)) {
      throw new TypeError(`"${name}" is not an option; use ${known.join(", ")}`);
    }
  }
}

const checkPut = (_queue, _content, options) => checkNames(options, PUT_OPTIONS, METADATA);
const checkGet = (options) => checkNames(options, GET_OPTIONS);
const CHECKS = { [QUEUES]: { put: checkPut, request: checkPut, get: checkGet } };

/** An interface whose functions check their options, and may be called at the top of a module. */
export function hostInterface(interfaces, name) {
  if (!(name in interfaces)) throw new Error(`"${name}" is not in the bundle; import it by name`);
  const members = { ...interfaces[name] };
  for (const [key, member] of Object.entries(members)) {
    // Names of classes begin with a capital.
    if (typeof member !== "function" || !/^[a-z]/.test(key)) continue;
    const check = CHECKS[name]?.[key];
    members[key] = (...values) => {
      needInstance();
      check?.(...values);
      return member(...values);
    };
  }
  return members;
}
