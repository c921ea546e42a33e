"""Generators of subclasses of the chat and Yjs bases, and of the calls of their users and workers."""

import json

from tests.compatibility.behavior.generate_document import USERS, WORDS
from tests.compatibility.behavior.scenario import some

CODE = """
from typing import ClassVar
from moot import Principal, anyone, read
from moot.{module} import {base}

class Main({base}):
    gate = anyone
"""
POLICY = "    @read.policy\n    def {}(self, who: Principal) -> bool:\n        return {}\n"
RULES = ["True", 'who.authority == "acme"', 'who == "ann@acme"']
ASSISTANT, COMPACTOR = "assistant@service", "compactor@service"
TOOL_CALL = {"type": "tool-input-available", "toolCallId": "c", "toolName": "weather", "input": {}}
REPLIES = [
    [{"type": "text-start", "id": "t"}, {"type": "text-delta", "id": "t", "delta": "Hello"}],
    [TOOL_CALL],
    [TOOL_CALL, {"type": "tool-output-available", "toolCallId": "c", "output": "rain"}],
    [TOOL_CALL, {"type": "tool-output-error", "toolCallId": "c", "errorText": "offline"}],
    [TOOL_CALL, {"type": "tool-approval-request", "toolCallId": "c", "approvalId": "a"}],
]


def generate_members(random, writers, readers, limit):
    """The body of a subclass: a policy for writers, usually one for readers, and sometimes a small limit."""
    policies = [POLICY.format(policy, random.choice(RULES)) for policy in [writers, *some(random, [readers], 0.8)]]
    return "".join(policies + some(random, [f"    {limit}: ClassVar[int] = 4000\n"], 0.3))


def generate_chat(random, name):
    """The files and steps of a chat. In each turn a user acts, and the assistant gets some way through its reply."""
    source = CODE.format(module="ai.chat_document", base="ChatDocument")
    source += generate_members(random, "may_chat", "may_read_chat", "chat_bytes_max")

    steps, ids = [["watch", random.choice(USERS)]], ["first"]
    for turn in range(6):
        who, text, reply = random.choice(USERS[:3]), random.choice(WORDS), random.choice(REPLIES)
        chunks = "".join(json.dumps(chunk) + "\n" for chunk in reply)
        approvals = [chunk["approvalId"] for chunk in reply if "approvalId" in chunk]
        requests = [["say", {"id": id, "text": text}] for id in (random.choice(ids), str(turn))]
        message, parameters = random.choice(
            [*requests, ["regenerate", {"after": random.choice(ids)}]] if turn else requests[:1]
        )
        ids.append(parameters.get("id", ids[-1]))
        endings = [
            *[["reply", "finish_reply", {"compacted": chunks, "approvals": approvals}]] * 4,
            ["reply", "fail_reply", {"error": text}],
            ["send", who, "stop_reply", {}],
            ["advance", random.choice([3, 15, 80])],
        ]
        decision = ["decide", random.choice(USERS), random.random() < 0.5]
        steps += [["send", who, message, parameters], ["send", ASSISTANT, "claim_reply", {}]]
        steps += [*some(random, [["reply", "append_reply", {"chunks": chunks}]]), random.choice(endings)]
        steps += some(random, [decision], 0.8 if approvals else 0.1) + some(random, [["restart"]], 0.05)
    return {f"{name}.py": source}, steps


def generate_note(random, name):
    """The files and steps of a Yjs document. The base never parses an update, so only the sizes vary."""
    source = CODE.format(module="yjs.ydocument", base="YDocument")
    source += generate_members(random, "may_edit", "may_read", "log_bytes_max")

    steps = [["watch", random.choice(USERS)]]
    for _ in range(16):
        choices = [
            *(["push", random.choice(USERS), size] for size in (8, 8, 2_400, 40_000)),
            *(["advance", seconds] for seconds in (70, 200)),
            ["compact", random.choice([COMPACTOR, COMPACTOR, USERS[0]]), random.randint(1, 4)],
            random.choice([["answer", COMPACTOR, True], ["refuse", COMPACTOR], ["restart"]]),
        ]
        steps.append(random.choice(choices))
    return {f"{name}.py": source}, steps
