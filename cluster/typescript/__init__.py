"""What authors write documents in TypeScript with. The JavaScript here is a part of the npm package `moot-client`.

document.js    what documents import; its types are document.d.ts
values.js      the types of fields and arguments, and their JSON
handle.js      runs a part of the document for a request
context.js     `ctx`, the command
state.js       `doc`, the state, and what a handler has changed in it
reading.js     the same for what only reads
others.js      links, and parts of other documents
splice.js      what has changed in a long text
call.js        the present call: its clock, its random numbers, its log
languages.js   `localeCompare` and its like

build.js       builds a document: its program and its manifest
describe.js    the manifest, from the exports of the author's file
conditions.js  policies as conditions of the manifest
places.js      where the author has written what
building.py    runs build.js for `moot`

test.js        tests in JavaScript: a client of `moot testkit`
client.d.ts    the types of the package's main module
outside.d.ts   a document as pages and tests see it
"""
