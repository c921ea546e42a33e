"""The passes that rewrite the syntax tree of author code before it is compiled.

instrument.py       makes the code count its steps and call the sandbox's functions
conditions.py       makes the code check each value whose truth it tests
type_operations.py  makes the code check the operands of type expressions
flows.py            compiles an `async def` into a function that can resume at each await
flow_syntax.py      hoists each await into its own statement
flow_variables.py   finds the variables that a suspended flow must store
"""
