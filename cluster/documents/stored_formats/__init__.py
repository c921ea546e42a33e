"""The rules of earlier bundle formats, which only replay history and carry a document forward.

rules.py    the named rules, each with the first bundle format that has it
stamp.py    derives the rules of stored code from its format and marker
"""
