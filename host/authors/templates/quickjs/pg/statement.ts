// Finds out what kind of command a statement is, because the host does not report the command tag.

const LETTER = "a-z_\\x80-\\uffff";

/** Matches a line comment, the start of a block comment, a string, a name or another character. */
const TOKEN = new RegExp(
  [
    "--.*|/\\*",
    "e'(?:[^'\\\\]|\\\\[^]|'')*'|'[^']*'|\"[^\"]*\"",
    `(\\$(?:[${LETTER}][${LETTER}\\d]*)?\\$)[^]*?\\1`,
    `[${LETTER}][${LETTER}\\d$]*|\\S`,
  ].join("|"),
  "gi",
);

const CONTROL = /^(ABORT|BEGIN|COMMIT|END|ROLLBACK|START)$/;
const MAIN_VERB = /^(DELETE|INSERT|MERGE|SELECT|TABLE|UPDATE|VALUES)$/;
/** The tokens of a WITH clause that precede a name. Most verbs are also valid names. */
const BEFORE_NAME = /^(WITH|,|BY|CYCLE|SET|USING)$/;

/** Returns the position after the block comment whose text begins at `start`. Comments nest. */
function endOfComment(text: string, start: number): number {
  let depth = 1;
  for (const { 0: mark, index } of text.slice(start).matchAll(/\/\*|\*\//g)) {
    depth += mark === "/*" ? 1 : -1;
    if (depth === 0) return start + index + 2;
  }
  return text.length;
}

/** Yields the tokens of a statement without comments. Unquoted words are in upper case. */
export function* tokens(text: string, keepsSemicolons = false): Generator<string> {
  for (let at = 0; ; ) {
    TOKEN.lastIndex = at;
    const token = TOKEN.exec(text)?.[0];
    if (token === undefined) return;
    at = token === "/*" ? endOfComment(text, TOKEN.lastIndex) : TOKEN.lastIndex;
    if (token === ";" ? !keepsSemicolons : /^(--|\/\*)/.test(token)) continue;
    yield /['"$]$/.test(token) ? token : token.toUpperCase();
  }
}

/** Returns the first word of the command tag, such as UPDATE for `WITH a AS (...) UPDATE ...`. */
export function commandOf(text: string): string {
  let verb = /^\s*([a-z]+)/i.exec(text)?.[1].toUpperCase() ?? "WITH";
  if (verb === "WITH") {
    let [depth, hasWith, isName, previous] = [0, false, false, ""];
    for (const token of tokens(text)) {
      if (token === "(") depth++;
      else if (token === ")") depth--;
      else if (hasWith ? depth === 0 && !isName && MAIN_VERB.test(token) : token !== "WITH") {
        verb = token;
        break;
      } else hasWith = true;
      isName = isName ? previous === "WITH" && token === "RECURSIVE" : BEFORE_NAME.test(token);
      previous = token;
    }
  }
  return /^(TABLE|VALUES|WITH)$/.test(verb) ? "SELECT" : verb;
}

/** A nested transaction cannot have other modes than these, which are those of the outer one. */
const MODES = "( ISOLATION LEVEL READ COMMITTED| READ WRITE| ,)*";
const BEGIN = new RegExp(`^(BEGIN( WORK| TRANSACTION)?|START TRANSACTION)${MODES}$`);

/** Returns whether a command begins or ends a transaction, or uses a savepoint. */
export const isTransactionCommand = (command: string): boolean =>
  CONTROL.test(command) || command === "SAVEPOINT" || command === "RELEASE";

export type Control = "begin" | "commit" | "rollback";

/** Returns the call that stands for a statement which begins or ends a transaction. */
export function controlOf(command: string, text: string): Control | undefined {
  if (!CONTROL.test(command)) return undefined;
  const all = [...tokens(text, true)];
  if (all.filter((it, at) => it !== ";" && (all[at - 1] ?? ";") === ";").length > 1) {
    throw new Error("the SQL text contains several statements; send one statement in each call");
  }
  const words = all.filter((it) => it !== ";").join(" ");
  if (BEGIN.test(words)) return "begin";
  if (/^(COMMIT|END)( WORK| TRANSACTION)?$/.test(words)) return "commit";
  if (/^(ROLLBACK|ABORT)( WORK| TRANSACTION)?$/.test(words)) return "rollback";
  if (command !== "BEGIN" && command !== "START") return undefined;
  throw new Error(
    `"${text}" is not possible, because it would be nested in the message's transaction; ` +
      "use a plain BEGIN, and SELECT ... FOR UPDATE to lock rows",
  );
}
