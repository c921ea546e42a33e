"""Tests for how an object store configures and reads the client of a service, with a stand-in for the library."""

from types import SimpleNamespace

import pytest

from cluster.errors import ConfigurationInvalid, Unavailable
from cluster.node.archive import object_store
from cluster.node.archive.object_store import ObjectStore


class ServiceError(Exception):
    pass


class Service:
    """A client whose range reads fail, as they do for an empty object. error: what a whole read raises, if anything."""

    error = None

    def get_range(self, path, **_):
        raise ServiceError("status code: 416 Range Not Satisfiable")

    def get(self, path):
        if self.error:
            raise self.error
        return SimpleNamespace(bytes=lambda: b"")


@pytest.fixture
def service(monkeypatch):
    service = Service()
    library = SimpleNamespace(
        store=SimpleNamespace(from_url=lambda url, **options: service), exceptions=SimpleNamespace(BaseError=ServiceError)
    )
    monkeypatch.setattr(object_store, "_library", lambda: library)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    return service


def test_half_of_the_credentials_are_not_enough(service, monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "")
    with pytest.raises(ConfigurationInvalid, match="AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"):
        ObjectStore("s3://bucket", "c1")


def test_an_empty_object_exists(service):
    assert ObjectStore("s3://bucket", "c1").has("log/1")


def test_an_error_has_the_first_line_of_the_explanation_of_the_service(service):
    service.error = ServiceError("status code: 403 Forbidden: <Code>Denied</Code><Message>It isn&apos;t yours.\nRequestId:1")
    with pytest.raises(Unavailable) as raised:
        ObjectStore("s3://bucket", "c1").has("log/1")
    assert raised.value.message == "s3://bucket: 403 Forbidden, Denied: It isn't yours"
