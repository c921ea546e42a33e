"""Protects the node process from runaway code, crashes, stalls and resource exhaustion.

runaway_guard.py     interrupts document code that uses too much time or memory
preemption.py        pauses long work on a document, so that the node serves others in between
wasm_threads.py      (optional) runs long WebAssembly calls while their fibers pause
last_resort.py       ends the process if a command does not finish
poison.py            detects commands that crash the process
stuck_reads.py       detects and quarantines reads that hang the process
stall_heartbeats.py  sends heartbeats while a long step blocks the event loop
power_loss.py        detects whether the machine went down while the node was running
disk_space.py        restricts writes as the disk fills up
open_files.py        budgets the process's file descriptors
gc_schedule.py       schedules garbage collections between turns
run_garbage.py       frees the reference cycles of paused runs when they end
allocator.py         returns freed memory to the operating system
"""
