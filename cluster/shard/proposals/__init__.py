"""Commands on their way into the log, at the leader.

admission     decides which commands come next, and which would wait for too long
batcher       checks operations and puts them into entries
uploaded_files  takes large files, and lets commands name them
in_flight     entries that are proposed and not applied yet, and who waits for them
leader_task          one thing that a leader does for its documents unasked
leader_tasks        those that a leader has at the moment
alarms        proposes commands for documents when their time has come
links         follows what documents link to, and proposes what arrives
outbox_relay  brings what documents send to others, and proposes what came of it
delivery       decides how the next item of one document gets to another one
dedup_gc    asks whom documents with many senders may forget
cold_storage         who waits for documents of the archive, and the commands that move documents there and back
asks          hands out open asks to workers
ask_leases    which of them nobody may have now
"""
