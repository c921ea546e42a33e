"""A script for test_corpus.py that prints the outcome of each corpus function when it runs in a document."""

import json
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parents[3]))

from tests.documents.corpus.running import files, in_a_document

for folder in ("idioms", "programs"):
    for file in files(folder):
        for name, outcome in in_a_document(file).items():
            print(json.dumps([file.stem, name, *outcome]))
