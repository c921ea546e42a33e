"""Keeps the policies of stored data in force when document code hands that data to a client.

origins.py        finds the policies that guard a stored value, its copies, and a value that was removed
result_types.py   determines which results of a class can hold guarded values
screening.py      withholds guarded values from the JSON form of a result
results.py        screens the results of handlers and the requests of asks
moments.py        when a command copied or removed a guarded value, and the row as it was then
earlier_state.py  rebuilds the state before the last writes of a command, for the policies that must admit a principal in it
"""
