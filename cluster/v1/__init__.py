"""The stubs that proto/generate.py generates from proto/cluster/v1. Do not edit the modules of this package."""

__all__ = ["admin_pb2", "admin_pb2_grpc", "documents_pb2", "documents_pb2_grpc"]
