"""Fault handling for a replica: halting and interrupted commands, power loss and corrupt logs.

halted.py      inspects and isolates a command that has halted its shard
isolations.py  the isolated commands in the log, and promises not to run a command
power_loss.py  the entries that a replica may have applied before a power loss
parking.py     parks a document whose command was interrupted, while the others continue
suspension.py  refuses operations on documents that are left with code that may not serve
salvage.py     recovers the usable data of a replica whose log is corrupt
"""
