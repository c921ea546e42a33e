"""Pictures that are too large for a document, so that their bytes are beside it."""

from moot import Blob, Command, Document, anyone, field, on


class Album(Document, on_missing="create"):
    """What `chaos.sim.uploading` hangs and takes down."""

    gate = anyone
    pictures: dict[str, Blob] = field.public()

    @on.message
    def hang(self, ctx: Command, name: str, picture: Blob) -> None:
        """Hang a picture."""
        self.pictures[name] = picture

    @on.message
    def take_down(self, ctx: Command, name: str) -> None:
        """Forget a picture."""
        self.pictures.pop(name, None)
