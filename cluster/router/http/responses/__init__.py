"""Helpers that build HTTP responses: errors, security headers, ranges and compression.

errors.py       maps errors to HTTP statuses and JSON bodies
error_pages.py  HTML error pages for browsers
page_policy.py  the Content Security Policy and other security headers
ranges.py       range requests
compression.py  compresses static files in a thread
"""
