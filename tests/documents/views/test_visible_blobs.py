"""Tests that a download finds exactly the blobs of the caller's current view, at a cost that does not grow with that view."""

import json
import random
from functools import partial

import pytest

from cluster.errors import UnknownBlob
from cluster.ids import Principal
from tests.counting import count_lines
from tests.documents.albums import name_of

SOURCE = """
from moot import Blob, Command, Document, Principal, Record, Table, anyone, field, latest, on, read

class Photo(Record):
    number: int
    owner: str
    picture: Blob{picture}

class Gallery(Document):
    gate = anyone
    admin: str = field.private("ann")
    clicks: int = field.public(0)

    @read.policy
    def is_admin(self, who: Principal) -> bool:
        return who.agent == self.admin

    @read.policy
    def may_see(self, photo: Photo, who: Principal) -> bool:
        return who.agent in (photo.owner, self.admin)

    photos: {photos}

    @on.message
    def change(self, ctx: Command, how: str, numbers: list[int], who: str = "ann", shift: int = 0) -> None:
        self.clicks += 1
        for number in numbers:
            photo = Photo(number, who, Blob(str(number + shift).encode(), "image/" + who))
            if how == "put":
                {put}
            elif how == "promote":
                self.admin = who
            elif how == "clear":
                self.photos.clear()
            elif how == "remove" and number in self.photos:
                {remove}
            elif how == "give" and number in self.photos:
                self.photos[number].owner = who
            elif how == "repaint" and number in self.photos:
                self.photos[number].picture = photo.picture
{view}
"""
OWNERS_ONLY = """
    @read.policy
    def owns(self, who: Principal) -> bool:
        return who.agent == self.owner
"""
VIEW = """
    @read.view
    def pictures(self, {who}skip: int = 0) -> list[Blob]:
        return [photo.picture for photo in self.photos if photo.owner == {owner}][skip:]
"""


def gallery(photos, picture="", view=""):
    is_table = photos.startswith("Table")
    put = "self.photos.put(photo)" if is_table else "self.photos[number] = photo"
    remove = "self.photos.remove(number)" if is_table else "del self.photos[number]"
    source = SOURCE.format(photos=photos, picture=picture, view=view, put=put, remove=remove)
    return source.replace("(Record):", "(Record):" + OWNERS_ONLY) if "owns" in picture else source


PUBLIC, PRIVATE = 'Table[Photo] = field.public(key="number")', 'Table[Photo] = field.private(key="number")'
TABLES = {
    "public table": gallery(PUBLIC),
    "guarded table": gallery('Table[Photo] = field.visible(is_admin, key="number")'),
    "row policy": gallery('Table[Photo] = field.visible(may_see, key="number")'),
    "window": gallery('Table[Photo] = field.visible(may_see, key="number", window=latest(2))'),
}
SHOWN = TABLES | {
    "record policy": gallery(PUBLIC, " = field.visible(owns)"),
    "guarded dict": gallery("dict[int, Photo] = field.visible(is_admin)"),
    "record policy in a dict": gallery("dict[int, Photo] = field.public()", " = field.visible(owns)"),
    "shared view": gallery(PRIVATE, view=VIEW.format(who="", owner="self.admin")),
    "personal view": gallery(PRIVATE, view=VIEW.format(who="who: Principal, ", owner="who.agent")),
}
GALLERIES = SHOWN | {"private table": gallery(PRIVATE), "private record field": gallery(PUBLIC, " = field.private()")}
USERS = ("ann", "bob")
CHANGES = ("put", "put", "put", "promote", "clear", "remove", "give", "repaint")


def download(made, who, number, arguments=b""):
    """Return the media type of a picture, or None if it is refused."""
    try:
        return json.loads(made.instance.blob(Principal(who, "acme"), name_of(b"%d" % number), arguments))["media_type"]
    except UnknownBlob:
        return None


def media_types(made, who, arguments):
    """Return the media type of the last reference to each blob in a view."""
    objects = []
    json.loads(made.instance.view(Principal(who, "acme"), arguments), object_hook=objects.append)
    return {each["hash"]: each["media_type"] for each in objects if "hash" in each}


@pytest.mark.parametrize("name", GALLERIES)
def test_downloads_agree_with_the_view_as_contents_and_permissions_change(stage, name):
    made, chance, served = stage(GALLERIES[name]), random.Random(name), 0
    for _ in range(150):
        numbers = chance.sample(range(4), 2)
        made.answer("change", how=chance.choice(CHANGES), numbers=numbers, who=chance.choice(USERS), shift=chance.randrange(2))
        for who in chance.sample(USERS, chance.randrange(3)):
            arguments = b'{"pictures":{"skip":%d}}' % chance.randrange(2) if "view" in name else b""
            found = {name_of(b"%d" % number): kind for number in range(5) if (kind := download(made, who, number, arguments))}
            assert found == media_types(made, who, arguments)
            served += len(found)
    assert bool(served) == (name in SHOWN)


@pytest.mark.parametrize("name", SHOWN)
def test_the_cost_of_later_downloads_does_not_grow_with_the_view(stage, name):
    def lines(rows):
        made = stage(SHOWN[name])
        made.answer("change", how="put", numbers=list(range(rows)))
        for added in (rows, rows + 1):  # a window numbers its table's rows once, after the first addition
            assert download(made, "ann", rows - 1)
            made.answer("change", how="put", numbers=[added] if name in TABLES else [])
        return sum(count_lines(partial(download, made, "ann", number)) for number in (rows + 1, rows - 1, rows - 2, -1))

    assert lines(200) <= 1.1 * lines(5)
