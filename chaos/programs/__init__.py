"""Generates document programs from seeds, deploys and runs them, and checks properties that hold for every program.

schema.py       random state types and the classes that declare them
idioms.py       templates of well-typed code, which must behave as in CPython
mistakes.py     templates of code that is wrong, extreme or specific to Moot
library.py      the helper functions and classes that the templates use
bodies.py       expands templates into function bodies
sharing.py      programs that try to keep state in a module
growth.py       programs that use exponentially large values
confinement.py  limits the CPU time and memory of such a program
source.py       assembles a program's modules
plain.py        the authoring API on plain Python objects
model.py        compares commands with their execution in CPython
replicas.py     runs each command on instances with different pasts, and compares them
run.py          runs one seed
__main__.py     runs a range of seeds
"""
