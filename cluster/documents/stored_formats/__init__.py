"""The rules of earlier bundle formats, which only replay history and carry a document forward.

rules.py    the named rules, each with the first bundle format that has it
"""
