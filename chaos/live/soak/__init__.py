"""A soak test with mixed load and faults, in which resource usage and latency must level off: `moot chaos soak`.

run.py             starts the cluster, injects faults and takes samples
workload.py        the mixed load, and the check that no acknowledged write was lost
library.py         the additional load at real size: large documents and files
book.py            its document type
room.py            the document type that expires
failures.py        failing requests and reset connections on every port
refuser.py         their document type
time_lapse.py      shortens retention periods and shrinks caches in the nodes
records.py         the file of samples
verdict.py         computes the verdict from that file's records
"""
