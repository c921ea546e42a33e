"""Documents whose handlers are in a WebAssembly module. A manifest, `document.json`, declares everything else.

The manifest is translated to an ordinary Python document class whose methods call the module. Journaling, rollback, views,
access control, alarms, upgrades and replay therefore work as for any other document.

manifest.py        the schema of a manifest
type_parser.py     parses type expressions in Python syntax
names.py           validates the names in a manifest
conditions.py      policies: conditions that the host evaluates
document_class.py  builds a document's classes from a manifest
aggregates.py      builds aggregate classes from a manifest
calls.py           one handler call: builds the guest's request and applies its response
http_calls.py      the guest's encoding of HTTP requests and responses
programs.py        handler calls for JavaScript programs, which read the state on demand
stored_rows.py     recognizes the stored rows in a response, so that their policies apply
private_members.py removes the private fields of records from the request of an ask
result_check.py    finds results with guarded records that cannot be recognized
long_calls.py      lets a fiber pause during a long call
packing.py         compresses large modules
source_map.py      maps locations in generated files to the original source
guest.py           the interface to the engine that runs modules
compiling.py       loads that engine, and compiles a module
engine/            the engine that runs modules
"""
