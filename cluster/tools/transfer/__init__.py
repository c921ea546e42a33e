"""Moves the documents of a space out of a cluster and into one, in constant memory. See docs/transfer.md.

export_file.py     the records of an export, and their verification
state_json.py      the lossless JSON form of a document's state
calls.py           admin calls with retries, and the report of a transfer
exporting.py       writes an export
importing.py       imports an export
deployments.py     exports the code of a space, and deploys it again
settings.py        exports the settings of a space, and applies them again
restoring.py       writes whole states into documents, for forks and restores
overdue_alarms.py  runs the overdue alarms of a state before it is restored
batches.py         sends documents to the cluster in batches
text_input.py      opens an input file as text
rows.py            the rows of a user's own data, and the matching of their columns
csv_rows.py        reads those rows from CSV
json_rows.py       reads those rows from JSON
conventions.py     decides a file's decimal separator and date order
nulls.py           decides which cells are missing values
values.py          converts a row's values to their declared types
number_formats.py  numbers as spreadsheets display them
time_formats.py    dates, times and durations
literals.py        PostgreSQL's arrays, Python's literals, Extended JSON and Firestore's timestamps
row_import.py      validates those rows against the document class, and imports them
"""
