"""Requests of AdminService as a gateway passes them to a node."""

from google.protobuf.message_factory import GetMessageClass

from cluster.router.grpc.admin import from_dict, to_dict
from cluster.v1 import admin_pb2

_METHODS = admin_pb2.DESCRIPTOR.services_by_name["AdminService"].methods_by_name


def full_request(method, **fields):
    """A request that has the defaults of admin.proto in all other fields."""
    return to_dict(from_dict(GetMessageClass(_METHODS[method].input_type), fields))
