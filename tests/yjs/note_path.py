"""The location of the document type that the tests of `moot.yjs` use."""

from pathlib import Path

NOTE = Path(__file__).with_name("backend_note.py")
