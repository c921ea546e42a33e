"""Runs with 25 to 50 nodes on hosts and in zones: `moot chaos sim --large`. They have the ordinary phases and checkers.

draw.py         generates the scenario of a seed
maintenance.py  takes a host through maintenance
travel.py       moves the clients between regions
"""
