"""Prints a digest of what each string method returns for every character: `python letter_outcomes.py [native]`.

With `native`, the interpreter's own methods run instead of those of author code.
"""

import hashlib
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parents[3]))

from cluster.documents.portable.unicode_versions import as_in_unicode_14

TESTS = "isalpha isalnum isdigit isdecimal isnumeric isupper islower istitle isspace isprintable isidentifier"
MAPPINGS = "upper lower title casefold swapcase"
CHARACTERS = "".join(map(chr, [*range(0x33000), *range(0xE0000, 0xE0200)]))
"""Every block that Unicode has assigned, except for private use."""


def main():
    mask = (lambda text: (text, str)) if sys.argv[1:] == ["native"] else as_in_unicode_14
    masked, _ = mask(CHARACTERS)
    results = {name: bytes(map(getattr(str, name), masked)) for name in TESTS.split()}
    results["continues an identifier"] = bytes(f"a{each}".isidentifier() for each in masked)
    for name in MAPPINGS.split():
        # A sigma shows whether its neighbor is cased or ignored.
        masked, restore = mask(
            "Σ AΣ".join(each + "a A" + each for each in CHARACTERS) if name == "lower" else "a ".join(CHARACTERS)
        )
        results[name] = restore(getattr(masked, name)()).encode(errors="surrogatepass")
    for name, result in results.items():
        print(name, hashlib.blake2b(result, digest_size=8).hexdigest())


if __name__ == "__main__":
    main()
