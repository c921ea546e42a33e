"""The templates of `moot new`: a document type and its test for each.

wasm/ has the counter in each compiled language, with prebuilt modules where they are small. After changing a source or a guest
library, rebuild them with `python -m tests.documents.wasm.example`. web/ has a document with a page, party/ a game in
TypeScript and React, and notes/ an editor with an assistant. `Template` and `template` are placeholders for the project name.
"""
