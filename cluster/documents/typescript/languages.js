// Locale-independent replacements for JavaScript's locale-sensitive methods, so that all nodes compute the same result.

const compared = (one, other) => (one < other ? -1 : one > other ? 1 : 0);
const letters = (text) => text.replace(/[\u0300-\u036f]/g, "").toLowerCase();

/** Letters decide first, then accents, and then small letters come before capitals: so browsers sort words of most languages. */
function localeCompare(given) {
  const one = String(this).normalize("NFD"), other = String(given).normalize("NFD");
  return compared(letters(one), letters(other)) || compared(one.toLowerCase(), other.toLowerCase()) || compared(other, one);
}

/** taken: how many arguments come before the language. */
function refuseLanguage({ prototype }, name, plain = prototype[name], taken = 0) {
  prototype[name] = function (...given) {
    if (given.every((each, at) => at < taken || each === undefined)) return plain.apply(this, given);
    throw new RangeError(`documents have no languages or options for ${name}: sort and format for people in the page`);
  };
}

/** Make a language or options an error. The interpreter would ignore them. */
export function refuseLanguages() {
  refuseLanguage(String, "localeCompare", localeCompare, 1);
  for (const name of ["toLocaleLowerCase", "toLocaleUpperCase"]) refuseLanguage(String, name);
  for (const name of ["toLocaleDateString", "toLocaleTimeString"]) refuseLanguage(Date, name);
  for (const kind of [Array, BigInt, Date, Number]) refuseLanguage(kind, "toLocaleString");
}
