// The host's interfaces as the bundle imports them.

import { Message } from "oncue:handler/types@0.1.0";
import { Cas } from "wasi:keyvalue/atomics@0.2.0-draft2";
import { Bucket } from "wasi:keyvalue/store@0.2.0-draft2";
import { BINDS_BIGINT, fromBinding } from "./integers.js";
import { catchUpWithTimers, finishUnit } from "./loop.js";
import { needInstance } from "./snapshot.js";
import * as check from "./values.js";

const { bytes, content, milliseconds, optional, string, u32 } = check;

const UNIT_OF_WORK = "oncue:handler/unit-of-work@0.1.0";
const GET_OPTIONS = { queue: string, wait: milliseconds, id: string, correlationId: string };
const PUT_OPTIONS = {
  correlationId: string,
  replyTo: string,
  group: string,
  groupSequence: u32,
  priority: check.u8,
  persistent: check.boolean,
  contentType: string,
  properties: check.pairs(string),
  delay: milliseconds,
  expiry: milliseconds,
  idempotencyKey: string,
};
/** What else a message's metadata has, which may be spread into the options of a put. */
const METADATA = "id putTime expires backoutCount attemptsLeft hopCount putBy size".split(" ");

const isMetadata = (value) => (value?.putTime ?? value?.hopCount) !== undefined;
const resource = (value) => value;
const getOptions = (value, name) => check.record(value, name, GET_OPTIONS);
const putOptions = (value, name) => ({
  properties: [],
  ...check.record(value, name, PUT_OPTIONS, isMetadata(value) ? METADATA : []),
});

/** The parameters of functions, in order, each with its check. */
const PARAMETERS = {
  "oncue:handler/queues@0.1.0": {
    get: { options: getOptions },
    browse: { queue: string, cursor: optional(string), max: u32 },
    put: { queue: string, content, options: putOptions },
    request: { queue: string, content, options: putOptions, wait: milliseconds },
    forward: { message: resource, queue: string },
  },
  "wasi:keyvalue/atomics@0.2.0-draft2": {
    increment: { bucket: resource, key: string, delta: check.s64 },
    swap: { cas: resource, value: bytes },
  },
  "wasi:keyvalue/batch@0.2.0-draft2": {
    setMany: { bucket: resource, entries: check.pairs(bytes) },
  },
};

/** Makes the functions of `owner` that `signatures` names check their arguments. */
function checkArguments(owner, signatures) {
  for (const [name, parameters] of Object.entries(signatures)) {
    const plain = owner[name];
    const names = Object.keys(parameters);
    owner[name] = function (...values) {
      if (values.length > names.length) {
        throw new TypeError(`${name} takes only ${names.join(", ")}`);
      }
      return plain.call(this, ...names.map((key, at) => parameters[key](values[at], key)));
    };
  }
}

checkArguments(Message.prototype, { read: { offset: check.u64, length: u32 } });
checkArguments(Bucket.prototype, {
  get: { key: string },
  set: { key: string, value: bytes },
  delete: { key: string },
  exists: { key: string },
});

if (BINDS_BIGINT) {
  const { metadata } = Message.prototype;
  Message.prototype.metadata = function () {
    return fromBinding(metadata.call(this));
  };
}

function refuseConversion() {
  throw new TypeError("these are bytes; decode them with new TextDecoder().decode(bytes)");
}

// Used as a number or a string, the bytes of "5" would be 53.
for (const [{ prototype }, name] of [
  [Bucket, "get"],
  [Cas, "current"],
  [Message, "body"],
]) {
  const plain = prototype[name];
  prototype[name] = function (...values) {
    const found = plain.apply(this, values);
    return found && Object.defineProperty(found, Symbol.toPrimitive, { value: refuseConversion });
  };
}

/** An interface whose functions check their arguments, and may be called at the top of a module. */
export function hostInterface(interfaces, name) {
  if (!(name in interfaces)) throw new Error(`"${name}" is not in the bundle; import it by name`);
  const members = { ...interfaces[name] };
  checkArguments(members, PARAMETERS[name] ?? {});
  const isChecked = name in PARAMETERS || name.startsWith("oncue:");
  for (const [key, member] of Object.entries(members)) {
    // Names of classes begin with a capital.
    if (typeof member !== "function" || !/^[a-z]/.test(key)) continue;
    members[key] = (...values) => {
      needInstance();
      catchUpWithTimers();
      if (name === UNIT_OF_WORK) finishUnit(key);
      // The rest of WASI is passed on as the binding has it, in both directions.
      return isChecked ? fromBinding(member(...values)) : member(...values);
    };
  }
  return members;
}
