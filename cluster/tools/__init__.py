"""The implementation of the tools for operators and authors.

The `moot` command is a thin layer over this package. The tools start or call nodes; no node depends on them.

status/       collects the status of a running cluster and diagnoses problems
admin/        administrative procedures: recovery, isolation, history exports and support bundles
rpc/          the client through which the tools call nodes
dashboard/    `moot dashboard`, the web UI for operators
transfer/     exports a space to a file, and imports exports, JSON Lines and CSV
devserver/    `moot dev`, the development server for authors
web_pages.py  server code that the dashboard and the development server share
projects/     creates and compiles authors' projects
stubs/        generates typed clients from the schema of a document type
local/        runs a cluster as processes on this machine
supervisor/   runs several nodes on one machine, to use all of its cores
"""
