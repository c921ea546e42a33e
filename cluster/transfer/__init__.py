"""Moves the documents of a space out of a cluster and into one, in constant memory. See docs/transfer.md.

export_file     the records of an export, and their verification
state_json      the lossless JSON form of a document's state
calls           admin calls with retries, and the report of a transfer
exporting       writes an export
importing       imports an export
deployments     exports the code of a space, and deploys it again
settings        exports the settings of a space, and applies them again
restoring       writes whole states into documents, for forks and restores
batches         sends documents to the cluster in batches
text_input      detects the encoding of an input file
rows            the rows of a user's own data, and the matching of their columns
csv_rows        reads those rows from CSV
json_rows       reads those rows from JSON
conventions     decides a file's separators, date order and null markers
values          converts a row's values to their declared types
number_formats  numbers as spreadsheets display them
time_formats    dates, times and durations
literals        PostgreSQL's arrays, Python's literals, Extended JSON and Firestore's timestamps
row_import      validates those rows against the document class, and imports them
"""
