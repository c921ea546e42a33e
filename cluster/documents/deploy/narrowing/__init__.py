"""Finds the places of a class whose results are narrower than under the rules of release 0.8.

kinds.py      the kinds of such places
places.py     finds them, beginning with those that a class declares
in_source.py  those that only the source of a Python class shows
"""
