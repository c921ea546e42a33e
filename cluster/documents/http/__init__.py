"""HTTP handlers of documents.

requests.py           Request and Response, and their JSON encoding for transport and the log
bad_request.py        BadRequest, the built-in refusal of invalid input
multi_dict.py         the fields of a form or query, whose names may be repeated
multipart.py          a parser for HTML forms with files
webhooks.py           the sender of verified webhooks, and the deduplication of their deliveries
conditions.py         conditional requests (If-None-Match)
static_files.py       the files of a bundle that are served unchanged
hashed_names.py       recognizes the content hashes in the names of a bundler's files
content_policy.py     the Content Security Policy of pages, and how a space extends it
response_headers.py   converts a handler's result to an HTTP status, headers and body
served_uploads.py     keeps a browser from running an uploaded file that a handler returns
calls.py              an HTTP client interface for tests
"""
