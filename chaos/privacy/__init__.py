"""Checks non-interference on the test kit: two worlds that differ only in hidden values give a viewer the same bytes.

classes.py     the places, rules, spellings and exits of generated classes
source.py      writes such a class in Python
typescript.py  the one class in TypeScript, which has all its places and rules at once
actions.py     the scripts of episodes
model.py       decides which values of a script are hidden, without the product's policies
circumstances.py  what happens to the viewer during a script
variants.py    other versions of a class, which circumstances deploy
watcher.py     a watch whose credit and resumption an episode controls
world.py       one run of one episode
cases.py       a class with an episode, and sets of them that cover all pairs
matrix.py      runs cases with their controls, and counts what they reached

README.md beside this file says how to run it, and how to add a value to a dimension.
"""
