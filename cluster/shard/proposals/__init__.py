"""The leader's write path: everything that happens to a command before it enters the log.

admission       fair queuing and load shedding for commands
batcher         validates operations and batches them into entries
uploaded_files  accepts large files and validates references to them
in_flight       proposed entries that are not yet applied, and their waiting clients
leader_task     the base class for background tasks that only a leader runs
leader_tasks    the set of tasks that a leader is currently running
alarms          proposes commands for due alarms and expired asks
expiry          decides when idle documents are deleted
links           watches the sources of links and proposes their updates
link_guard      queues operations until links are confirmed, and acts on stale ones
outbox_relay    delivers messages between documents and proposes the results
delivery        the delivery state machine for one sender and one target
dedup_gc        evicts senders from the deduplication tables of documents
cold_storage    proposes offloads and reloads, and queues operations for cold documents
waiting_operations  the bounded queue that `link_guard` and `cold_storage` use
asks            leases open asks to workers
ask_leases      tracks which asks are leased or postponed
"""
