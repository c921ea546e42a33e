"""Rejects new code with a check that has no effect.

expressions.py       tests whose outcome is constant, and checks whose result is discarded
inference.py         infers what an expression is, from annotations and definitions
dropped_policies.py  a second decorator or an override that omits `allow=` or `to=`
misplaced.py         decorators and policies that nothing applies
viewer_check.py      view parameters that look like the viewer but are chosen by the caller
"""
