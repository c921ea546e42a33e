"""The branches that no recorded history protects, by reason. A name may have wildcards (see `branches.Branch`)."""

NO_RESULT = {
    "it has no old side": (
        "*FIRST_FORMAT) in *",
        "FIRST_FORMAT in PORTABLE_SINCE",
        "FIRST_FORMAT in KeyType",
        "FIRST_FORMAT in ScalarType",
        "JAVASCRIPT_SOURCE in *",
        "CHUNKED_BUNDLES in DeployParts",
        "max(CHUNKED_BUNDLES) in *",
    ),
    "an earlier branch keeps older formats away from it": (
        "charge_since(PARSING_STEPS) in _decode_and_charge",
        "charge_since(JSON_COERCION) in *",
        "charge_since(COPY_STEPS) in _check_below",
        *(f"charge_since(LIBRARY_STEPS) in {name}" for name in ("_in_order", "_ChargingUuid.__call__", "_quote", "lcm")),
        *(
            f"charge_since(FULL_METERING) in {name}"
            for name in (
                *("Maybe.__bool__", "_Spliced.__setitem__", "pow_", "Deque.__rmul__", "type_maker.charging"),
                *("_charge_argument", "is_among", "_charging", "charge_parts", "_charge_pairs"),
            )
        ),
        "RENAMES_TO_USED_NAMES in source_of",
        "LOCAL_TIME in Bundle.zones",
    ),
    "it only skips work that another branch would make free or harmless": (
        "PARSING_STEPS in _decode_and_charge",
        "INDEX_LIMITS in _ClassReader.read_aggregates",
        "EXTENDED_API in Command.cancel",
        "HELD_ANSWERS in flow_fields",
        "LIBRARY_STEPS in _ChargingUuid.__call__",
        "UNBOUND_MUTATORS in attribute_of",
        "UNBOUND_MUTATORS in _Instrumentation._mutator",
        *(
            f"FULL_METERING in {name}"
            for name in (
                *("Maybe.__bool__", "pow_", "Deque.__rmul__", "_in_place.operate", "affordable_list", "_charge_values"),
                *("Dict.update", "replaced_methods", "_Instrumentation.visit_ClassDef", "_Instrumentation.visit_Match"),
                "_Instrumentation.visit_Subscript",
            )
        ),
    ),
    "its old side rejects code, which is therefore not stored": (
        "FLOWS in _ClassReader.read",
        "FLOWS in analyse",
        "MIXIN_FIELDS in _ClassReader._declaring",
        "MIXIN_FIELDS in has_state_fields",
        "EXTENDED_SYNTAX in private_names",
        *(f"FROZEN_CONSTANTS in {name}" for name in ("is_constant", "_changeable_attributes", "_captured_values")),
        "REQUIRED_AFTER_OPTIONAL in *",
        "EXTENDED_SYNTAX in parse",
        "EXTENDED_FIELD_TYPES in default_in",
        "EXTENDED_FIELD_TYPES in TableType.__init__",
        "EMPTY_TABLES in *",
        "* in _ADDED_MODULES",
    ),
    "its old side rejects input, which is therefore not logged": (
        "FILE_UPLOADS in _ClassReader._channel",
        "FILES_IN_ANSWERS in *",
        "LARGE_WEBHOOKS in *",
        "REFUSED_ASKS in *",
        "WITHHELD_LINK_FIELDS in DocumentLinks.expect",
        "REPAIR_EQUALITY in *",
    ),
    "it changes only the text of an error that code of that format cannot read": (
        "DETAILED_ERRORS in *",
        "EMPTY_CONTAINERS in RecordType.bind",
        "ASK_SIZE_LIMIT in budget_error",
    ),
    "it decides only about deployments, warnings, reads or scheduling": (
        "* in find_obstacle",
        "* in wider_adoption",
        "* in narrowed_results",
        "* in find_misnamed_fields",
        "* in hooks_needed",
        "* in may_be_chunked",
        "FEED_POLICIES in read_aggregates",
        "WITHHELD_LINK_FIELDS in guarded_links",
        "DROPPED_LINK_VALUES in _ClassReader.read",
        "POLICY_RESOLUTION in _ClassReader._report",
        "REDACTION_BY_TYPE in *",
        "PARSING_STEPS in _message_limit",
        "* in _SHARES_NOTHING",
        "* in RESTAMP_FROM",
        "POLICY_RESOLUTION in _overridden",
    ),
}
"""The branches that change no result of stored data. The measurement does not count them."""

NOT_REACHED = {
    "it concerns the log of a shard or of the system document, which a document's history does not hold": (
        "* in _counts_steps",
        "RETRY_AFTER_FAILED_UPGRADE in *",
        "* in ClusterMetadata.upgraded",
        "* in SystemProgram._reassemble_bundle",
        "* in _bundle_of",
        "* in SystemInstance._deploy",
    ),
    "it runs only on Python 3.14, where no early release recorded": ("PORTABILITY in is_listed",),
    "the histories of code without the marker depend on it, but it computes with its rule": ("UNMARKED_RULES in *",),
    "no probe reaches it": (
        "POLICY_RESOLUTION in _policies_of.resolved",
        "PARSING_STEPS in DocumentProgram.check_sent",
        "HELD_ANSWERS in DocumentFlows.keep",
        "EXTENDED_FIELD_TYPES in OrderedSetType.__init__",
        "check_newer(EXTENDED_MANIFESTS) in *",
        "check_newer(GUARDED_RESULTS) in GuestFunction._do",
        "charge_since(GUARDED_RESULTS) in _with_current_version",
        "REPEATED_NAMES in Routes.check",
        "CHECKED_PARTS in _text_of",
        "ABSTENTIONS in as_logged",
    ),
}
"""The branches that may change a result, although no history takes their old side."""
