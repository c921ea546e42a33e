"""Stores Yjs documents, the data model of editors such as Tiptap and CodeMirror. See docs/authoring/yjs.md.

ydocument.py  `YDocument`, the base class for documents, which is copied into every bundle that imports it
"""
