"""The part of a simulated run that drives an author's chaos test, of one document or of a whole project.

plan.py        the code and the steps that a seed determines
driver.py      connects the test to the events of the run
actors.py      the actors, which are the run's clients
documents.py   observes the documents' states, histories and asks on the replicas
time_skips.py  lets the test's duration pass
story.py       the log that the author reads

`chaos.sim.authored_seeds` starts such runs.
"""
