"""The zones of the installed `tzdata`, as a bundle has them and as CPython reads them."""

from functools import cache
from importlib import resources
from zoneinfo import ZoneInfo

from cluster.documents.deploy.bundle import from_source

UNUSUAL = {
    "Australia/Lord_Howe": "shifts by half an hour",
    "Pacific/Apia": "skipped 30 December 2011",
    "Pacific/Kwajalein": "repeated most of a day, and skipped another",
    "Europe/Dublin": "has a negative saving",
    "Antarctica/Troll": "shifts by two hours",
    "America/Nuuk": "changes at a negative hour",
    "America/Santiago": "changes at midnight",
    "Asia/Gaza": "has explicit transitions far into the future",
    "Africa/Monrovia": "had an offset with seconds",
    "Etc/GMT+5": "has no transitions",
}


@cache
def bundled():
    return from_source("import zoneinfo").zones()


def native(name):
    """`ZoneInfo(name)` would prefer the operating system's rules, which may be of another release."""
    with resources.files("tzdata").joinpath(f"zoneinfo/{name}").open("rb") as file:
        return ZoneInfo.from_file(file, name)
