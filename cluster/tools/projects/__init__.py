"""Creates and compiles authors' projects, for `moot new`, `moot deploy`, `moot wasm build` and `moot bench wasm`.

scaffold.py           the files of a new project
templates/            the templates of those files
installed_from.py     the requirement with which a new project installs this Moot
page_build.py         runs the script that builds a project's pages
compilers.py          the commands that compile source code to WebAssembly
javascript_module.py  merges the output of the JavaScript compiler into one module
ask_sources.py        finds the classes whose asks a worker function may receive
node_workers.py       runs a project's workers.ts in Node.js
npm_package.py        writes the browser client as an npm package
"""
