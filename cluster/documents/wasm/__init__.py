"""Documents whose handlers are in a WebAssembly module: a manifest, `document.json`, declares everything else.

The manifest becomes the document class that an author would write in Python, with functions that call the module. So journal,
undo, views, privacy, alarms, upgrades and replay are those of every other document.

manifest.py        the members of a manifest
type_parser.py     reads types as they are spelt in Python
names.py           what things may be called
conditions.py      policies: conditions that the host evaluates
document_class.py  from a manifest to the classes of a document
aggregates.py      the same for its aggregates
loading.py         a bundle with a manifest, as the loader takes it
calls.py           one call of a handler: what the module is given, and what its answer does
http_calls.py      HTTP requests as a module gets them, and its responses
programs.py        the same for a text in JavaScript, which reads the state by itself
packing.py         compresses large modules
source_map.py      leads from generated files to the author's
guest.py           the seam to the engine that runs modules
"""
