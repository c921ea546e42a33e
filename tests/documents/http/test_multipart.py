"""Tests for multipart forms as different programs write them, and for the unchanged results of bundle format 3."""

import json

import pytest

from cluster.documents.http.multipart import PARTS_MAX, parts_of
from cluster.documents.state import Blob
from tests.documents.state.residency import after_first, code_of, run

END = b"--x--\r\n"


def part(parameters="name=a", *headers, content=b"tea"):
    head = "\r\n".join(["--x", f"Content-Disposition: form-data; {parameters}", *headers])
    return b"%b\r\n\r\n%b\r\n" % (head.encode(), content)


@pytest.mark.parametrize(
    ("parameters", "name", "filename"),
    [
        ("name=title", "title", None),
        ("NAME = title ;", "title", None),
        ("name=tags[]", "tags[]", None),
        ('name="a; filename=b"', "a; filename=b", None),
        ('name="=?utf-8?B?w7w=?="', "ü", None),
        ("name*=utf-8''%C3%BC", "ü", None),
        ('name="a"; filename=a.txt', "a", "a.txt"),
        ("filename=à; name=a", "a", "à"),
        ('name=a;\r\n\tfilename=""', "a", ""),
        ("name=a; filename*=UTF-8'de'%E2%82%AC%2522; filename=euro", "a", "€%22"),
        ("name=a; filename*=iso-8859-1''..%2F%FC", "a", "ü"),
        ("name=a; filename*=utf-8''%FC; filename=u", "a", "u"),
        (r'name="a\\b"; filename="a \"b\"; c"', "a\\b", 'a "b"; c'),
        (r'name="a\"; filename="C:\cats\%22b"', "a\\", '"b'),
    ],
)
def test_field_names_and_file_names_are_decoded(parameters, name, filename):
    assert dict(parts_of(part(parameters) + END)) == {name: "tea" if filename is None else (filename, Blob(b"tea"))}


@pytest.mark.parametrize(
    ("body", "fields"),
    [
        (END, {}),
        (b"\r\n" + part() + b"--x--", {"a": "tea"}),
        (b"preamble\r\n" + part() + END + part("name=epilogue"), {"a": "tea"}),
        (part().replace(b"--x", b"--x \t") + b"--x-- \r\n", {"a": "tea"}),
        (part(content=b"\r\n--xy\r\n--x--y") + END, {"a": "\r\n--xy\r\n--x--y"}),
        (part(content=b"")[:-2] + END, {"a": ""}),
        (part("name=a", 'Content-Type: text/plain; charset="ISO-8859-1"', content=b"\xfc") + END, {"a": "ü"}),
        (part("name=a", "Content-Type: text/plain; charset=utf-16", content=b"\xfe\xff\0a") + END, {"a": "a"}),
        (part("name=a", "Content-Type: text/plain; charset=gbk") + END, {"a": "tea"}),
        (part(content=b"\x80") + part("name=_charset_", content=b"cp1252") + END, {"a": "€", "_charset_": "cp1252"}),
        (part("name=a", "Content-Transfer-Encoding: BASE64", content=b"dG\r\nVh") + END, {"a": "tea"}),
        (part("name=a", "Content-Transfer-Encoding: quoted-printable", content=b"=C3=\r\n=BC") + END, {"a": "ü"}),
        (
            part("name=a; filename=b", "Content-Type: Video/WebM;codecs=vp8,opus") + END,
            {"a": ("b", Blob(b"tea", "video/webm"))},
        ),
        pytest.param(part() * PARTS_MAX + END, {"a": "tea"}, id="most parts"),
    ],
)
def test_framing_and_encoding_variants_are_parsed(body, fields):
    assert dict(parts_of(body)) == fields


@pytest.mark.parametrize(
    ("body", "cause"),
    [
        (part(), "ends with its boundary"),
        ((part() + END).replace(b"\r", b""), "CRLF"),
        (part().replace(b"\r\n\r\n", b"\r\n") + END, "no blank line"),
        (part("filename=a") + END, "no name"),
        (part('name="a') + END, "malformed"),
        (part("name=a; name=b") + END, "contradictory"),
        (part("name=a; filename*0=b") + END, "cannot be decoded"),
        (part("name=a", "Content-Type: text/plain; charset=gbk", content=b"\xc3\xbc") + END, "charset"),
        (part("name=a", "Content-Transfer-Encoding: base64", content=b"dGVh=") + END, "base64"),
        pytest.param(part() * (PARTS_MAX + 1) + END, "at most", id="too many parts"),
    ],
)
def test_an_invalid_form_is_refused_with_the_cause(body, cause):
    with pytest.raises(ValueError, match=cause):
        parts_of(body)


def answer_to(body, format):
    statement = f"return Request('POST', body=bytes.fromhex({body.hex()!r}), media_type='multipart/form-data').form()['a']"
    code = code_of("", "pass", statement, "from cluster import Request", format)
    return json.loads(run(after_first(code), "second").answer)


def test_only_new_code_reads_unquoted_names():
    assert answer_to(part() + END, 3)["message"] == "a part of the form has no name"
    assert answer_to(part() + END, 4) == "tea"
    assert [answer_to(part('name="a"; filename=b') + END, format) for format in (3, 4)] == ["tea", "b"]


def test_an_invalid_media_type_is_refused_with_the_message_of_release_0_3():
    refusal = answer_to(part('name="a"; filename="b"', "Content-Type: png") + END, 3)
    assert refusal["message"] == "a media type is like image/png, in lower case, of at most 127 characters"


def test_a_group_of_files_is_a_repeated_name_from_format_5_on():
    files = b"".join(part(f"filename={name}", content=name.encode() * 2) for name in "bc") + END
    group = files.replace(b"--x", b"--y").replace(b"form-data", b"attachment")
    body = part("name=a", "Content-Type: Multipart/Mixed; boundary=y", content=group) + END
    assert dict(parts_of(body)) == {"a": ("c", Blob(b"cc"))}
    assert [answer_to(body, format) for format in (4, 5)] == [group.decode(), "c"]
    assert dict(parts_of(body.replace(b"name=a", b"name=a; filename=mail"))) == {"a": ("mail", Blob(group, "multipart/mixed"))}
