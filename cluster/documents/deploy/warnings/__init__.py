"""The warnings of a deployment.

notices.py        the table of all warnings, each with the reason why it is harmless
omitted_files.py  reports the static files that a bundle lacks
"""
