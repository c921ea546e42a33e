"""Tests that a bug in one document costs only that document, however its code is triggered and however often.

A *cell* is one trigger, in one language, with a number of runs. `python -m chaos.runaways` measures cells in the simulator, and
`moot bench runaways --trigger` on real nodes.

- `triggers`: the table of triggers.
- `subjects`: the author code of each trigger.
- `bundles`: builds deployable code from a subject.
- `recipes`: the requests that cause the runs.
- `cells`: the product of triggers, languages and numbers of runs.
- `step_cluster`: a simulated cluster whose clocks advance with the steps of author code.
- `simulation`: measures one cell in that cluster.
- `backlog`: checks there that a request goes before the background upgrades of its space.
- `__main__`: prints the waits of chosen cells.
"""
