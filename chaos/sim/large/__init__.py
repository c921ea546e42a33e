"""Runs with 25 to 50 nodes on hosts and in zones: `moot chaos sim --large`. They have the ordinary phases and checkers.

plan.py         the machines of a run, as data
draw.py         generates the scenario of a seed
fleet.py        joins the nodes, and runs their membership tasks
maintenance.py  takes a host through maintenance
"""
