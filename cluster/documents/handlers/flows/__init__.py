"""Flows: durable workflows, which are stored with their document while they wait.

runtime.py           the flow runtime, which stores a workflow as data at each await and resumes it
values.py            serialization of flow variables
types.py             serialization of the types of containers in flow variables
shared_values.py     mutable objects that several flows share
held_answers.py      answers that a flow has not consumed yet, and their undo asks if it never does
retained_answers.py  finds flows that retain an answer for a failed segment, so that they are not cancelled
status.py            the status of flows, for operators
"""
