"""The I/O side of the archive: access to its object store, uploads, downloads and retention.

object_store.py     the client for the archive's object store or directory
directory_store.py  the store of an archive that is a directory
paced_uploads.py    the timeouts of uploads to a service
encryption.py       encryption of archive objects, with keys from a separate file
uploads.py          uploads objects to the archive from a background thread
reads.py            downloads objects from the archive
retention.py        deletes expired objects from the archive
base_checks.py      verifies a base backup before the objects that it replaces are deleted
mount.py            detects that the archive's directory is not mounted
endpoint.py         detects that the archive's URL leads to a copy at another endpoint
"""
