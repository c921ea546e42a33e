"""The leader's side of the policies that documents take from others (`cluster.documents.verdicts`).

task.py      obtains verdicts, gives them to documents, and queues the operations that wait for them
commands.py  adds verdicts to commands before they are logged
"""
