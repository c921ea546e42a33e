"""Helpers that save a space's .proto file, and compare it with the served descriptor."""

from importlib.resources import files

from google.protobuf import descriptor_pb2
from grpc_tools import protoc

from cluster.router.grpc.typed.files import descriptor, proto_text


def save(api, folder):
    path = folder / descriptor(api).name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(proto_text(api), encoding="utf-8")


def check_text(api, folder):
    """Check that protoc compiles the file to the served descriptor, with the same comments."""
    save(api, folder)
    served = descriptor(api)
    includes = [f"-I{folder}", f"-I{files('grpc_tools') / '_proto'}"]
    assert protoc.main(["", *includes, "--include_source_info", f"-o{folder}/set", served.name]) == 0
    (compiled,) = descriptor_pb2.FileDescriptorSet.FromString((folder / "set").read_bytes()).file

    assert _take_comments(compiled) == _take_comments(served)
    for message in compiled.message_type:
        for field in message.field:
            field.ClearField("json_name")
    assert compiled == served


def _take_comments(file):
    declarations = [each for each in file.source_code_info.location if len(each.path) > 1]
    comments = {tuple(each.path): each.leading_comments for each in declarations if each.leading_comments}
    file.ClearField("source_code_info")
    return comments
