"""The admin calls that inspect, move, split and recover shards.

listing.py         reports the hash ranges, leaders and configurations of shards
incomplete.py      reports the replicas of this node that are not complete copies
replays.py         reports the replicas of this node that are replaying their log
moves.py           moves replicas and transfers leadership
splits.py          splits a shard
placement.py       explains replica placement, and freezes it
replication.py     changes the replication factor
recovery.py        recovers shards from permanent quorum loss
safety_copy.py     saves a copy of the data directory before such a recovery
retired_copies.py  describes, keeps and gives up retired copies
document_time.py   reports and corrects document time that is ahead of the clocks
runaways.py        reports parked and frozen documents, and isolates a parked command
"""
