"""Command execution for documents.

program.py         DocumentProgram: one deployed class with the settings of a space
instance.py        DocumentInstance: one in-memory document, which commits or rolls back each command
upgrades.py        migrates a document from one code version to another
repairs.py         applies an operator's patch to the state
foreign_state.py   validates an imported state
blobs.py           stores the contents of the blobs that the state refers to
author_errors.py   reports refusals and failures of author code
"""
