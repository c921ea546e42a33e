"""The `moot` command-line interface, with one package per command group.

This is the top layer: it parses arguments, calls the packages below and prints their results. No other package imports it,
apart from the entry point, __main__.py. A command's module is imported when the command is used.

app.py               the entry point, and the list of all groups and commands; start here
lazy.py              groups that import a command's module on first use
startup.py           keeps the garbage collector away from what a command imports
output.py            text for people, JSON for programs, failures and their next steps
tables.py            tables of any length
durations.py         durations, such as 30m
standard_streams.py  handles closed standard streams and unencodable text
target_cluster.py    resolves a command's cluster and credentials
target_options.py    the shared options that select a cluster
selection.py         adds those options to suggested commands
cluster_calls.py     `Cluster`, through which a command calls its cluster
consent.py           shows the plans of a command, and obtains the user's consent
document_plans.py    does that for the documents of a fork, restore or import
finishing.py         finishes an upgrade
archive_options.py   the archive store that a command reads, and its options
launcher.py          the process from which the nodes of a local cluster are forked

The commands:

project/             `moot new`, `dev`, `deploy`, `worker`, `wasm`, `testkit`
local/               `moot up`, `down`, `demo`, `play` and other commands for a local cluster
status/              `moot status`, `nodes`, `where`, `top`, `dashboard`, `support`
space/               `moot space`
doc/                 `moot doc`
node/                `moot node`
shards/              `moot shards`
backup/              `moot backup`
security/            `moot secrets`, `authority`, `token`, `access`
bench/               `moot bench`
chaos/               `moot chaos`
config.py            `moot config show`, and the settings of a node as flags
context.py           `moot context`

Generated reference pages:

errors_page.py       prints docs/errors.md
metrics_page.py      prints docs/metrics-reference.md
markdown.py          converts plain text to Markdown for generated pages
"""
