"""Checks that the object store contains this cluster's archive, and not that of another cluster or history.

detection.py        determines which archive the store contains
ownership.py        checks that the archive holds this cluster's history
survey.py           samples an archive's writers and their newest entries
known_timelines.py  the shards and timelines that this cluster's metadata accounts for
evidence.py         collects a survivor's evidence for the same check in a recovery
"""
