// Compiles policies to conditions in the manifest. A node evaluates a policy for every row and viewer, so conditions run without
// starting the program. This module parses the source text of a policy's arrow function. It supports comparisons, &&, || and !
// over fields, the viewer and constants, as well as lookups in fields and calls to other policies.
//
// A term is the parsed form of a subexpression. `spelt` is its text in the manifest, `type` the type of a field, `fields` the
// fields of the document or a row, `constant` a value known at build time, and `found` the condition under which a lookup
// succeeds.

/** The name of the policy that guards a part. verb: what it admits to, such as `hears`. */
export const policyName = (verb, name) => `${verb}_${name}`;

const TOKENS = [
  String.raw`(?<quote>["'\x60])(?:\\[^]|(?!\k<quote>|\$\{)[^\\])*\k<quote>`, // a text
  String.raw`\.?\d(?:[eE][+-]|[\w.])*`, // a number
  String.raw`void 0|[\w$]+`, // a name
  String.raw`[!=]==?|=>|[<>]=?|&&|\|\||\?\.|[^\s]`,
];
/** Between tokens. esbuild writes the names of constants into comments. */
const SPACE = String.raw`(?:\s|/\*[^]*?\*/|//.*)*`;
const TOKEN = new RegExp(`${SPACE}(?<token>${TOKENS.join("|")})${SPACE}`, "gy");
const LITERAL = /^((["'`])[^]*\2|\.?\d.*|true|false|null|undefined|void 0)$/;
const NAME = /^[A-Za-z_$][\w$]*$/;
const COMPARED = { "===": "==", "!==": "!=", "<": "<", "<=": "<=", ">": ">", ">=": ">=" };
/** No field can hold it, and it counts as false. */
const UNDEFINED = "()";
const CONSTANTS = new Map([[true, "True"], [false, "False"], [null, "None"], [undefined, UNDEFINED]]);

/** Fields of these types compare in the manifest as their values do in TypeScript. */
const COMPARABLE = /^(bool|str|int|float|Principal|Literal\[.*\])( \| None)?$/;

/** How TypeScript asks a collection for its size, whether something is in it, and for an entry. key: the type of what is asked for. */
function collection({ spelt, kind, key, row, of }) {
  if (kind === "table") return { size: "size", has: "has", get: "get", key: row.fields[key]?.spelt ?? "str", entry: row };
  if (/^OrderedSet\[.*\]$/.test(spelt)) return { size: "size", has: "has", key: of[0].spelt };
  if (/^list\[.*\]$/.test(spelt)) return { size: "length", has: "includes", get: "[", key: of[0].spelt, entry: of[0] };
  return /^dict\[.*\]$/.test(spelt) ? { has: "in", get: "[", key: of[0].spelt, entry: of[1] } : {};
}

function speltConstant(value) {
  if (CONSTANTS.has(value)) return CONSTANTS.get(value);
  return typeof value === "string" || Number.isFinite(value) ? JSON.stringify(value) : undefined;
}

/** A condition as the manifest spells it. parameters: what each of the function means there, with the types of its fields if it has
    some. outer: gives the value of a name of the author's file, or throws. Throws a TypeError. */
export function condition(policy, parameters, outer) {
  return textOf(policy, parameters.map(([spelt, fields]) => ({ spelt, fields })), outer);
}

/** The text of a policy that is called with these terms. */
function textOf(policy, terms, outer) {
  if (policy?.kind !== "role") return new Reader(policy, terms, outer).whole();
  if (policy.exportedAs === undefined) throw new TypeError("a document can use only the policyOf() that it exports");
  if (terms[0]?.spelt !== "self" || terms[1]?.spelt !== "who") {
    throw new TypeError(`${policy.exportedAs} is another document's policy, so it can be called only with the document and \`who\``);
  }
  return `self.${policy.exportedAs}(who)`;
}

/** The names of the roles that a function names, directly or in the module's functions that it names. It misses others. */
export function rolesNamedBy(run, outer) {
  const reached = new Set([run]);
  for (const each of reached) {
    const tokens = Array.from(String(each).matchAll(TOKEN), (found) => found.groups.token);
    const variables = tokens.filter((token, at) => NAME.test(token) && ![".", "?."].includes(tokens[at - 1]) && tokens[at + 1] !== ":");
    for (const name of new Set(variables)) {
      try {
        if (typeof outer(name) === "function") reached.add(outer(name));
      } catch {
        // a keyword or a local variable
      }
    }
  }
  return [...reached].flatMap((each) => each?.exportedAs ?? []);
}

class Reader {
  #text;
  #tokens;
  #at = 0;
  #outer;
  #named = new Map();

  constructor(policy, terms, outer) {
    this.#text = String(policy);
    this.#tokens = Array.from(this.#text.matchAll(TOKEN), (found) => found.groups.token);
    this.#outer = outer;
    const arrow = this.#tokens.indexOf("=>"), head = this.#tokens.slice(0, arrow).join(" ").replace(/^\((.*)\)$/, "$1");
    if (arrow < 0 || this.#tokens[arrow + 1] === "{" || !/^[\w$, ]*$/.test(head) || policy[Symbol.toStringTag]) {
      throw new TypeError(`a policy must be an arrow function with a single expression, such as (doc, who) => doc.owner === who; got ${this.#text}`);
    }
    head.split(",").forEach((name, at) => this.#named.set(name.trim(), terms[at]));
    this.#at = arrow + 1;
  }

  whole() {
    const found = this.#value(this.#either());
    return this.#next === undefined ? found : this.#refuse(this.#next);
  }

  get #next() { return this.#tokens[this.#at]; }

  #took(...tokens) { return tokens.includes(this.#next) && this.#tokens[this.#at++]; }

  #refuse(what = "an incomplete expression") {
    const way = "Compute the value in a handler and store it in a field";
    throw new TypeError(`a policy can only compare and look up fields and constants, so it cannot have ${what}: ${this.#text}. ${way}`);
  }

  /** A term as something that is compared. */
  #value(term) {
    if (typeof term.constant === "function") throw new TypeError(`a policy must call ${term.written}, as in ${term.written}(doc, who): ${this.#text}`);
    const spelt = "constant" in term ? speltConstant(term.constant) : term.spelt;
    if (spelt === undefined || (term.type ? !COMPARABLE.test(term.type.spelt) : term.fields)) this.#refuse(term.written);
    return term.found ? `(${spelt} if ${term.found} else ${UNDEFINED})` : spelt;
  }

  #joined(next, operator, word) {
    const terms = [next()];
    while (this.#took(operator)) terms.push(next());
    return terms.length === 1 ? terms[0] : { spelt: terms.map((term) => this.#value(term)).join(` ${word} `), isJoined: true };
  }

  #either() { return this.#joined(() => this.#joined(() => this.#comparison(), "&&", "and"), "||", "or"); }

  #comparison() {
    const left = this.#operand(), operator = this.#took("in", ...Object.keys(COMPARED));
    if (!operator) return left;
    const right = this.#operand();
    if (operator === "in") return this.#contained(left, right, "in") ?? this.#refuse(`in ${right.written}`);
    return { spelt: `${this.#value(left)} ${COMPARED[operator]} ${this.#value(right)}`, isJoined: true };
  }

  /** What is before a closing token, as one operand. */
  #until(...ends) {
    const term = this.#either();
    if (!ends.includes(this.#next)) this.#refuse(this.#next);
    this.#at += 1;
    return term.isJoined ? { spelt: `(${term.spelt})` } : term;
  }

  #terms(end) {
    const terms = [];
    if (!this.#took(end)) do terms.push(this.#until(",", end)); while (this.#tokens[this.#at - 1] === ",");
    return terms;
  }

  #operand() {
    if (this.#took("!")) return { spelt: `(not ${this.#value(this.#operand())})` };
    const begin = this.#at;
    let term = this.#first();
    for (;;) {
      const written = this.#tokens.slice(begin, this.#at).join(""), step = this.#took(".", "?.", "[", "(");
      term = { ...(term ?? this.#refuse(written)), written };
      if (!step) return term;
      if (step === "[") term = this.#entry(term, this.#until("]"), "[");
      else if (step === "(") term = this.#called(term);
      else term = this.#member(term, this.#tokens[this.#at++], step === "?.");
    }
  }

  #first() {
    const token = this.#tokens[this.#at++] ?? this.#refuse();
    if (token === "(") return this.#until(")");
    if (token === "[") {
      const terms = this.#terms("]");
      return terms.every((term) => "constant" in term) ? { constant: terms.map((term) => term.constant) } : undefined;
    }
    if (token === "-") {
      const { constant } = this.#operand();
      return Number.isFinite(constant) ? { constant: -constant } : undefined;
    }
    if (LITERAL.test(token)) return { constant: Function(`return ${token}`)() };
    if (this.#named.has(token)) return this.#named.get(token) ?? this.#refuse(`${token}, because only table policies receive a row`);
    if (!NAME.test(token)) return undefined;
    try {
      return { constant: this.#outer(token) };
    } catch {
      return undefined;
    }
  }

  /** Another policy is written out in place. */
  #called({ constant, written }) {
    if (typeof constant !== "function" || !String(constant).includes("=>")) this.#refuse(`${written}(), which is not a policy`);
    return { spelt: `(${textOf(constant, this.#terms(")"), this.#outer)})` };
  }

  /** mayLack: whether what is missing has it as undefined. Otherwise that is an error, which means no. */
  #member(term, name, mayLack) {
    const { spelt, fields, type, constant, found } = term;
    if (fields && Object.hasOwn(fields, name)) return { spelt: `${spelt}.${name}`, type: fields[name], found: mayLack && found };
    if (["has", "includes", "get"].includes(name) && this.#took("(")) {
      return name === "get" ? this.#entry(term, this.#until(")"), name) : this.#contained(this.#until(")"), term, name);
    }
    if (type && !found && collection(type).size === name) return { spelt: `len(${spelt})` };
    return Object(constant) === constant && Object.hasOwn(constant, name) ? { constant: constant[name] } : undefined;
  }

  #contained(asked, { spelt, type, constant, found }, word) {
    if (Array.isArray(constant) && word === "includes") {
      const all = constant.map((each) => this.#value({ constant: each, written: JSON.stringify(constant) }));
      return { spelt: `(${this.#value(asked)} in [${all.join(", ")}])` };
    }
    const { has, key } = collection(type ?? {});
    return has === word && !found && COMPARABLE.test(key) ? { spelt: `(${this.#value(asked)} in ${spelt})` } : undefined;
  }

  /** An entry of a field of the document. */
  #entry({ spelt, type }, asked, word) {
    const { get, key, entry, size } = collection(type ?? {}), isList = size === "length", at = this.#value(asked);
    if (get !== word || !/^self\.\w+$/.test(spelt) || !(isList || COMPARABLE.test(key))) return undefined;
    const found = isList ? `0 <= ${at} < len(${spelt})` : `${at} in ${spelt}`;
    return { spelt: `${spelt}[${at}]`, type: entry, fields: entry.fields, found };
  }
}
