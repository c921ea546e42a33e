"""The admin calls that act on spaces and their documents.

deployments.py        deploys the code of spaces
rollback.py           rolls a space back to its previous code
commits.py            looks up deployed code, and commits deployments
restamps.py           moves the code of a space to the current bundle format
upgrades.py           reports the progress of background upgrades
searches.py           searches documents for the handlers and fields that a deployment would remove
links.py              finds the links between spaces that a deployment would break
documents.py          reads the history of a document, and inspects, repairs, thaws or erases it
copies.py             plans and executes the fork or restore of a document
removals.py           finds the deletions and erasures that a fork, restore or import would undo
failures.py           lists, repeats and dismisses the failed commands that nobody retries
held_alarms.py        releases the alarms and asks of a restored cluster
deletion.py           deletes spaces
archived_removals.py  confirms erasures and deletions once the archive has them
examples.py           decides whether a deployment replaces an example
hosts.py              changes the host names of spaces
transfer.py           exports the documents and files of a space
imports.py            plans and executes their import
markers.py            carries the markers of erased keys into a fork or import
local_pages.py        reads the pages of an export from this node's own replicas
"""
