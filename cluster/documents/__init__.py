"""The document runtime: compiles deployed bundles, executes commands, and produces outcomes, state and views.

This is the deterministic state machine that shards replicate. It knows nothing of Raft or of the network.

`runtime.py` is the main interface between a shard and this package; read it first. A shard passes commands to an `Instance` and
stores the outcomes.

runtime.py            the protocols Loader, Program, Instance and Projection; Invocation in, Outcome out
api/                  the API for declaring a document: Document, on, read and field
declaration/          reads and validates declarations
deploy/               bundle packing, static checks and loading
execution/            serial, atomic execution of commands, upgrades and repairs
handlers/             the handler context (Command): random numbers, alarms, asks, connections and events
http/                 HTTP requests to documents, and the static files of a bundle
views/                per-viewer views and deltas
guards/               the policies of stored data in results, refusals, asks and events
state/                typed fields, tracked writes, rollback and patches
sandbox/              the instrumentation that meters author code, and the builtins available to that code
local_time/           time zones from the rules in a bundle, and cron schedules
portable/             replacements for interpreter behaviour that differs between Python versions
stored_formats/       the rules of earlier bundle formats, which replay needs
wasm/                 (optional) documents compiled to WebAssembly
typescript/           (optional) the library and build tool for documents written in TypeScript
verdicts.py           the results of other documents' policies, and the caller whose results code may use
failed_work.py        the failed alarms, asks and messages that `ctx.due` and `ctx.cancel` see
meter.py              the execution budget of the running command
truth.py              fails a truth test whose result cannot depend on the value
fibers.py             lets long work on one document pause, and resume in a later turn
paused_work.py        owns all paused work of a node
pause_marks.py        marks the functions below which a fiber may pause
discarded.py          frees large states in portions
seeds.py              separates a command's random values from its IDs
runaways.py           errors for author code that the node interrupted for using too much time or memory
quarantine.py         temporarily rejects reads that were interrupted
source.py             helpers for parsing and inspecting author source code
refusal.py            the exceptions that represent refusals in clients and tests
sent_values.py        encodes the values that Python clients, workers and tests send
words.py              splits text into the terms that a search compares
canonical_json.py     strict JSON decoding and canonical encoding
paced_msgpack.py      encodes and decodes large MessagePack values with pause points
paced_values.py       sorts, encodes, hashes and frees large plain values with pause points
columns.py            loops over many values of one type, with pause points
header_parameters.py  a parser for the parameters of media types and multipart headers

To follow a class from deployment to its first command, read deploy/ (its module list is in pipeline order),
declaration/class_reader.py, execution/program.py, and `run` in execution/instance.py.

Invariant: an outcome is a function of (code, previous state, invocation), and is identical in every process and on every
supported Python version. The sandbox meters author code and keeps it deterministic. It is not a security boundary: authors are
trusted not to attack the interpreter.
"""
