"""The operations that a replica cannot serve yet.

An operation meets an `Obstacle`, and the batcher or the reader sets it aside. It then waits in the replica's table until
whatever removes that obstacle releases it, and runs again.

set_aside.py       the operations of one step that have met an obstacle
table.py           the waiting operations of a replica, by obstacle and document
reads.py           the reads that wait for leadership to be confirmed
watches.py         tracks watches that are not yet open, so that they can be cancelled
unlogged_reads.py  the reads that a node has answered without waiting for their document's renewal
"""
