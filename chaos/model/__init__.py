"""A model of the rule for destroying replica data, which the Spin model checker explores exhaustively.

custody.pml      the model
experiments.py   its configurations, and the code that runs Spin
__main__.py      `python -m chaos.model`, which runs all experiments or the named ones
"""
