// Values as log lines and reasons show them.

/** The most causes of an error that are shown; they may form a cycle. */
const CAUSES = 4;

function withCauses(error) {
  const chain = [error];
  while (chain.length <= CAUSES && chain.at(-1)?.cause !== undefined) {
    chain.push(chain.at(-1).cause);
  }
  return chain.map((it) => (it instanceof Error ? String(it) : asText(it))).join("; caused by ");
}

function asText(value) {
  if (typeof value !== "object") return String(value);
  const spell = (_key, it) => (it instanceof Error || typeof it === "bigint" ? String(it) : it);
  try {
    return String(JSON.stringify(value, spell));
  } catch {
    return Object.prototype.toString.call(value);
  }
}

export function show(value) {
  if (typeof value === "string") return value.toWellFormed();
  return (value instanceof Error ? withCauses : asText)(value).toWellFormed();
}
