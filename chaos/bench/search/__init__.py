"""`moot bench search`: first and warm queries over many notes, compared with SQLite. ../README.md describes the method.

runs.py      the phases of the benchmark
corpus.py    the notes and the queries
seeding.py   fills a cluster by copying one checkpoint
baseline.py  the same notes in SQLite, which also supplies the expected results
report.py    the labels of the figures
wiki.py      the document type
"""
