// The host's interfaces as the bundle imports them.

import { Message } from "oncue:handler/types@0.1.0";
import { log } from "wasi:logging/logging@0.1.0-draft";
import { BINDS_BIGINT, fromBinding } from "./integers.js";
import { finishUnit, refuseLeftover, scheduler } from "./loop.js";
import { isBuilding, needInstance } from "./snapshot.js";
import * as check from "./values.js";

const { bytes, content, milliseconds, optional, string, u32 } = check;

const UNIT_OF_WORK = "oncue:handler/unit-of-work@0.1.0";
/** The interfaces whose calls are part of the unit of work. */
const TRANSACTIONAL = /^(oncue:(?!handler\/budget)|wasi:keyvalue)/;
const GET_OPTIONS = { queue: string, wait: milliseconds, id: string, correlationId: string };
const PUT_OPTIONS = {
  correlationId: string,
  replyTo: string,
  group: string,
  groupSequence: u32,
  priority: check.priority,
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
const NO_PUT_OPTIONS = { properties: [] };

function putOptions(value, name) {
  if (value === undefined) return NO_PUT_OPTIONS;
  const checked = check.record(value, name, PUT_OPTIONS, isMetadata(value) ? METADATA : []);
  checked.properties ??= NO_PUT_OPTIONS.properties;
  return checked;
}

/** The parameters of functions, in order, each with its check. */
const PARAMETERS = {
  "oncue:handler/queues@0.1.0": {
    get: { options: getOptions },
    browse: { queue: string, cursor: optional(string), max: u32 },
    put: { queue: string, content, options: putOptions },
    request: { queue: string, content, options: putOptions, wait: milliseconds },
    forward: { message: resource, queue: string },
  },
  "oncue:handler/exchanges@0.1.0": {
    publish: { exchange: string, routingKey: string, content, options: putOptions },
  },
  "oncue:handler/jobs@0.1.0": {
    putRestartingHops: { queue: string, content, options: putOptions },
  },
  "oncue:handler/state-expiry@0.1.0": {
    setExpiring: { key: string, value: bytes, ttl: milliseconds },
  },
  "wasi:keyvalue/atomics@0.2.0-draft2": {
    increment: { bucket: resource, key: string, delta: check.s64 },
    swap: { cas: resource, value: bytes },
  },
  "wasi:keyvalue/batch@0.2.0-draft2": {
    setMany: { bucket: resource, entries: check.pairs(bytes) },
  },
};

/** Returns a function that replaces each of a call's arguments by its checked form. */
function checker(name, parameters) {
  const [names, checks] = [Object.keys(parameters), Object.values(parameters)];
  return (values) => {
    if (values.length > names.length) throw new TypeError(`${name} takes only ${names.join(", ")}`);
    for (let at = 0; at < names.length; at++) values[at] = checks[at](values[at], names[at]);
  };
}

/** Makes the methods of `owner` that `signatures` names check their arguments. */
function checkArguments(owner, signatures) {
  for (const [name, parameters] of Object.entries(signatures)) {
    const [plain, checkAll] = [owner[name], checker(name, parameters)];
    owner[name] = function (...values) {
      refuseLeftover();
      scheduler?.catchUp();
      checkAll(values);
      return plain.apply(this, values);
    };
  }
}

function refuseConversion() {
  throw new TypeError("these are bytes; decode them with new TextDecoder().decode(bytes)");
}

/** Used as a number or a string, the bytes of "5" would be 53. */
function guardBytes({ prototype }, name) {
  const plain = prototype[name];
  prototype[name] = function (...values) {
    const found = plain.apply(this, values);
    return found && Object.defineProperty(found, Symbol.toPrimitive, { value: refuseConversion });
  };
}

/** Adds the checks to the classes of those interfaces that the bundle imports. */
export function guardResources(interfaces) {
  checkArguments(Message.prototype, { read: { offset: check.u64, length: u32 } });
  guardBytes(Message, "body");
  if (BINDS_BIGINT) {
    const { metadata } = Message.prototype;
    Message.prototype.metadata = function () {
      const about = metadata.call(this);
      about.putTime = Number(about.putTime);
      about.size = Number(about.size);
      if (about.expires !== null) about.expires = Number(about.expires);
      return about;
    };
  }
  const { Bucket } = interfaces["wasi:keyvalue/store@0.2.0-draft2"] ?? {};
  if (Bucket) {
    checkArguments(Bucket.prototype, {
      get: { key: string },
      set: { key: string, value: bytes },
      delete: { key: string },
      exists: { key: string },
    });
    guardBytes(Bucket, "get");
  }
  const { Cas } = interfaces["wasi:keyvalue/atomics@0.2.0-draft2"] ?? {};
  if (Cas) guardBytes(Cas, "current");
}

const MAX_MISSING_PATHS = 20;
const missingPaths = new Set();
const pendingWarnings = [];

/** Logs the warnings that are pending. Those from build time are part of the snapshot. */
export function logPendingWarnings() {
  while (pendingWarnings.length > 0) log("warn", "bundle", pendingWarnings.shift());
}

/** Warns once about a path that is not in the bundle, because libraries often hide the error. */
export function warnOfMissingPath(name) {
  if (typeof name !== "string" || !/^\.{0,2}\//.test(name)) return;
  if (missingPaths.has(name) || missingPaths.size >= MAX_MISSING_PATHS) return;
  missingPaths.add(name);
  pendingWarnings.push(
    `require() or import() of ${JSON.stringify(name)} failed, because a handler cannot load ` +
      "files at run time; if the file is needed, import it statically",
  );
  // Asking for an instance at build time would leave all modules out of the snapshot.
  if (!isBuilding) logPendingWarnings();
}

/** An interface whose functions check their arguments, and may be called at the top of a module. */
export function hostInterface(interfaces, name) {
  if (!(name in interfaces)) {
    warnOfMissingPath(name);
    throw new Error(`"${name}" is not in the bundle; import it by name`);
  }
  const members = { ...interfaces[name] };
  // SQL and the rest of WASI are passed on as the binding has them, in both directions.
  const hasNumbers = name in PARAMETERS || name.startsWith("oncue:handler/");
  const endsUnit = name === UNIT_OF_WORK;
  const isTransactional = TRANSACTIONAL.test(name);
  for (const [key, member] of Object.entries(members)) {
    // Names of classes begin with a capital.
    if (typeof member !== "function" || !/^[a-z]/.test(key)) continue;
    const parameters = PARAMETERS[name]?.[key];
    const checkAll = parameters && checker(key, parameters);
    members[key] = (...values) => {
      needInstance();
      if (isTransactional) refuseLeftover();
      scheduler?.catchUp();
      if (endsUnit) finishUnit(key);
      checkAll?.(values);
      const result = member.apply(undefined, values);
      return hasNumbers && typeof result !== "string" ? fromBinding(result) : result;
    };
  }
  return members;
}
