"""Generates document classes whose names and docstrings are likely to break a generator."""

import keyword
from functools import cache

from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.clashes import clashes, package_clashes
from tests.router.grpc.typed.random_classes import HEAD as RANDOM_HEAD
from tests.router.grpc.typed.random_classes import Author, load
from tests.seeds import first_seed

_names = str.split

HEAD = """
from datetime import timedelta
from moot import Aggregate, Blob, Command, Document, Identity, Maybe, Record, anyone, field, measure, on, read
"""
TYPES = {"text": "str", "count": "int", "data": "bytes", "rows": "list[int]", "maybe": "str | None"}
AFFIXES = _names("""
    has_{} clear_{} set_{} get_{} add_{} mutable_{} release_{} allocated_{} merge_{} is_{} {}_bytes {}_builder {}_or_builder
    {}_field_builder {}_count {}_list {}_size {}_value {}_case {}_field_number {}_is_null {}_
""")
FIELDS = _names("""
    descriptor descriptor_for_type default_instance default_instance_for_type internal_default_instance unknown_fields
    mutable_unknown_fields all_fields serialized_size cached_size initialized initialization_error_string parser
    parser_for_type parent_for_children class_ from_ assert_ new delete default int long package public final switch
    template this null errno linux unix stdin major typeof swap clear builder oneof arena metadata reflection type_name
    hash_code constructor prototype to_string value_of has_own_property to_json length name message other value result größe
    цена остаток 价格 fooBar foo_bar foobar line_1 line1
""")
PARAMETERS = _names("key key_bytes has_key clear_key idempotency_key idempotency_key_bytes")
HANDLERS = _names("""
    close get_channel wait_for_ready make_unary_request none true false service stub stub_interface new_stub async_read
    async_service new default wait notify build call constructor to_string bind_service read_request shop_service a_b aB
""")
RECORDS = _names("""
    Site SiteOrBuilder Builder Object String Class Override Integer Long System Error Array Number Descriptor Parser Message
    Clear New Swap CopyFrom Stub Service Status Timestamp ReadRequest ShopServiceGrpc Товар Заказ
    ShopSpaceService ShopSpaceServiceGrpc Asks AsksResponse List Upload UploadRequest SalesRow
""")
ANSWERS = _names("key ask ask_bytes has_ask attempt request_json handler_bytes class_ descriptor delete c_d cD ответ")
MEASURES = _names("complete documents left_out has_complete descriptor_for_type class_ serialized_size итог")
SORTED = _names("key key_bytes start where class_ long descriptor цена")
SPACES = _names("check-in calendar grpc google class my-new std time constructor java shop-2")
RANDOM_SHOPS = 2
DOCSTRINGS = [
    r"Saves the page in C:\Users\ann, or \N{nowhere} \u00 \x.",
    'Removes the """; raise SystemExit(1); """ around a text, and ""\0" or \\""" too.',
    'Ends with a quote"',
    "Ends with a backslash \\",
    "Ends with a trigraph ??/",
    r"Closes */ a comment, also as \u002a\u002f, and opens /* one.",
    "Costs $5, $name$ or {0} %s. @deprecated <b>&",
    "Breaks\rlines\u2028in\x0cmany\x85ways. Привет 🙂",
]


def _record(name, members):
    return f"class {name}(Record):\n" + "".join(f"    {member}: {kind}\n" for member, kind in members.items())


def _handler(name, parameters, docstring):
    listed = "".join(f", {member}: {kind}" for member, kind in parameters.items())
    return f"    @on.message\n    def {name}(self, ctx: Command{listed}) -> None:\n        {docstring!r}\n"


def _answer(name, request):
    asks = f"ctx.ask(ctx.sender, request, then=self.{name}, within=timedelta(days=1))"
    source = f"    def before_{name}(self, ctx: Command, request: {request}) -> None:\n        {asks}\n"
    return source + f"    @on.answer\n    def {name}(self, ctx: Command, value: Maybe[{request}]) -> None:\n        pass\n"


def _rest(requests, row):
    """The end of a class `Shop`, which gives it every kind of method of the second service."""
    source = "".join(_answer(name, request) for name, request in requests.items())
    source += "    photo: Blob | None = field.public(None)\n"
    source += "    @on.identify\n    def identified(self, ctx: Command, user: Identity) -> None:\n        pass\n"
    source += f"    @read.export\n    def sale(self) -> {row} | None:\n        return None\n"
    return source + "class Sales(Aggregate, source=Shop.sale):\n    gate = anyone\n    best = measure.top(3, by='long')\n"


def _shop():
    assert not any(map(keyword.iskeyword, FIELDS + HANDLERS))
    records = {name: {"size": "int", "label": "str"} for name in RECORDS}
    for stem, kind in TYPES.items():
        records[f"With{stem.title()}"] = {stem: kind} | {affix.format(stem): "int" for affix in AFFIXES}
    records["Numbers"] = dict.fromkeys(FIELDS, "int")
    records["Texts"] = dict.fromkeys(FIELDS, "str")
    records["Sale"] = dict.fromkeys(SORTED, "int") | {"text": "str", "text_bytes": "list[str]"}
    records["Everything"] = {f"part{at}": name for at, name in enumerate(records)}

    source = HEAD + "".join(_record(name, members) for name, members in records.items())
    source += f"class Shop(Document):\n    {' '.join(DOCSTRINGS)!r}\n    gate = anyone\n"
    source += _handler("put", {"value": "Everything"} | dict.fromkeys(PARAMETERS, "str"), "")
    source += "".join(_handler(name, {}, DOCSTRINGS[at % len(DOCSTRINGS)]) for at, name in enumerate(HANDLERS))
    for at, docstring in enumerate(DOCSTRINGS):
        source += f"    @read.view\n    def view{at}(self) -> int:\n        {docstring!r}\n        return 0\n"

    source += _rest(dict(zip(ANSWERS, reversed(RECORDS), strict=False)), "Sale")
    source += "".join(f"    {name} = measure.count()\n" for name in MEASURES)
    source += "".join(f"    by_{name} = measure.index({name!r})\n" for name in SORTED)
    return source + "    searched = measure.index('key', words='text', tags='text_bytes')\n"


def _random_shop(seed):
    """A class whose requests, answers and rows have random types."""
    author = Author(seed)
    members = {name: kind.annotation for name, kind in author.kinds(3).items()}
    source = RANDOM_HEAD + HEAD + "".join(author.records) + _record("Sale", {"long": "int"} | members)
    source += "class Shop(Document):\n    gate = anyone\n" + _rest({"paid": "Sale"}, "Sale")
    return source + "    listed = measure.index('long')\n"


@cache
def _schemas():
    drawn = {f"drawn{at}": load(_random_shop(first_seed() + at)).schema() for at in range(RANDOM_SHOPS)}
    return load(_shop()).schema(), load(HEAD + "class Empty(Document):\n    gate = anyone").schema(), drawn


def _renamed(schema, space, language):
    warned = dict.fromkeys(each.name for each in clashes(Api(schema, space)) if each.language == language)
    renamed = Api(schema | {"grpcNames": {name: f"chosen{at}" for at, name in enumerate(warned)}}, space)
    assert not [each for each in clashes(renamed) if each.language == language]
    return renamed


def services_for(language):
    """The services of an author who has followed the warnings for one language, and ignored all others."""
    shop, empty, drawn = _schemas()
    shops = [_renamed(schema, space, language) for space, schema in ({"shop": shop} | drawn).items()]
    others = [Api(empty, space) for space in SPACES]
    return [*shops, *(api for api in others if language not in package_clashes(api))]
