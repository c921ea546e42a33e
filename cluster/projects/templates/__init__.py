"""What `moot new` writes: for each template a document type and its test.

wasm/ has the counter for languages that are compiled, and its modules where they are small. After a change of a source or of a
guest library build them again: `python -m tests.documents.wasm.example`. web/ has a document with a page.

`Template` and `template` stand for the chosen name.
"""
