"""A photo album with blobs. Viewers see public photos and their own, and can download only the photos that they see."""

from moot import Blob, Command, Document, Principal, Record, Refused, Table, anyone, field, on, read


class NotYours(Refused):
    """Only the owner of a photo may publish or remove it."""


class Photo(Record):
    """A photo in the album. The document stores the bytes of `picture`; views contain its hash."""

    owner: Principal
    picture: Blob
    caption: str = ""
    open: bool = False


class Album(Document, version=1, on_missing="create"):
    """An album in which each photo is private until its owner publishes it."""

    gate = anyone

    @read.policy
    def may_see(self, photo: Photo, who: Principal) -> bool:
        """Whether a viewer may see the photo and download its bytes."""
        return photo.open or who == photo.owner

    cover: Blob | None = field.public(None)
    photos: Table[Photo] = field.visible(may_see)

    @on.message
    def hang(self, ctx: Command, picture: Blob, caption: str = "") -> str:
        """Add a private photo, and return its hash."""
        self.photos.put(Photo(ctx.sender, picture, caption))
        return picture.hash

    @on.message
    def show(self, ctx: Command, hash: str, cover: bool = False) -> None:
        """Publish the sender's photos with this hash, and optionally use the picture as the cover."""
        for photo in self.own(ctx, hash):
            photo.open = True
            if cover:
                self.cover = photo.picture

    @on.message
    def take_down(self, ctx: Command, hash: str) -> None:
        """Remove the sender's photos with this hash. A blob is deleted once nothing refers to it."""
        for photo in self.own(ctx, hash):
            self.photos.remove(photo)

    @on.message
    def write(self, ctx: Command, text: str) -> Blob:
        """Replace the cover with a plain-text blob."""
        self.cover = Blob(text.encode(), "text/plain")
        return self.cover

    def own(self, ctx: Command, hash: str) -> list[Photo]:
        """Return the sender's photos with this hash."""
        found = [photo for photo in self.photos if photo.picture.hash == hash and photo.owner == ctx.sender]
        if not found:
            raise NotYours()
        return found
