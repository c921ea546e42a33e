"""`moot bench runaways --workload`: measures how long heavy but legitimate work delays other documents.

runs.py          runs each workload on fresh nodes, with preemption on and off
workloads.py     prepares the heavy documents, and lists the operations on them
upgrades.py      the backlog of the workload `background-upgrade`, and its document type
writers.py       the load generator of the neighbours, a separate process
ledgers.py       the document types with a large table
taxed_ledger.py  the version to which `migration` upgrades
game.py          the document type that only computes
shop.ts          the document type of the TypeScript workloads
"""
