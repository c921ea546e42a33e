"""A fake local OpenID Connect provider that behaves like Auth0. It treats every user as already logged in."""

from __future__ import annotations

import asyncio
import json
import ssl
import time
from base64 import urlsafe_b64encode
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from hashlib import sha256
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

from tests.foundation.security.providers import Provider, auth0
from tests.listening import listening

CLIENT = "kanban-web"


class LoginProvider:
    """A fake OpenID Connect provider.

    callbacks: the allowed redirect URIs; their origins may request tokens.
    life_s: the lifetime of a token.
    renews: whether it issues refresh tokens.
    codes: the unused authorization codes, each with its PKCE challenge.
    tokens: how many times it has issued tokens.
    prompts: the `prompt` parameter of each visit.
    gives_up: whether users return without logging in.
    extra: additional parameters of its authorization responses.
    redeemed: every code and refresh token that was presented, valid or not.
    now_s: a fixed time for its clock, if set.
    """

    def __init__(self) -> None:
        self.made: Provider
        self.callbacks: list[str] = []
        self.life_s = 3_600
        self.renews = True
        self.codes: dict[str, str] = {}
        self.tokens: list[str] = []
        self.prompts: list[str | None] = []
        self.gives_up = False
        self.extra: list[tuple[str, str]] = []
        self.redeemed: list[str] = []
        self.now_s = 0

    def start(self, base: str) -> None:
        self.made = auth0(base)
        place = {"authorization_endpoint": f"{base}/authorize", "token_endpoint": f"{base}/oauth/token"}
        self.made.pages["/.well-known/openid-configuration"].update(place)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        first, *lines = head.split("\r\n")
        headers = dict(line.lower().split(": ", 1) for line in lines if line)
        body = (await reader.readexactly(int(headers.get("content-length", "0")))).decode()
        method, target, _ = first.split()
        status, more, answer = self.answer(method, urlsplit(target).path, dict(parse_qsl(urlsplit(target).query or body)))
        origin = headers.get("origin", "")
        if origin in {"://".join(urlsplit(each)[:2]) for each in self.callbacks}:
            more["access-control-allow-origin"] = origin
        more |= {"content-length": str(len(answer)), "content-type": "application/json", "connection": "close"}
        named = "".join(f"{name}: {value}\r\n" for name, value in more.items())
        writer.write(f"HTTP/1.1 {status} \r\n{named}\r\n".encode() + answer)
        await writer.drain()

    def answer(self, method: str, path: str, given: dict[str, str]) -> tuple[int, dict[str, str], bytes]:
        if method == "GET" and path in self.made.pages:
            return 200, {}, json.dumps(self.made.pages[path]).encode()
        if method == "GET" and path == "/authorize":
            wanted = {
                "response_type": "code",
                "client_id": CLIENT,
                "code_challenge_method": "S256",
                "audience": self.made.audience,
            }
            if given["redirect_uri"] not in self.callbacks or wanted.items() - given.items():
                return 403, {}, json.dumps({"error": "invalid_request", **given}).encode()
            self.prompts.append(given.get("prompt"))
            back = urlencode([*self.outcome(given["code_challenge"]).items(), ("state", given["state"]), *self.extra])
            return 302, {"location": f"{given['redirect_uri']}?{back}"}, b""
        if method == "POST" and path == "/oauth/token" and given["client_id"] == CLIENT:
            return self.exchange(given)
        return 404, {}, b"{}"

    def outcome(self, challenge: str) -> dict[str, str]:
        """With what somebody is sent back."""
        if self.gives_up:
            return {"error": "access_denied"}
        code = f"code-{len(self.tokens)}-{len(self.codes)}"
        self.codes[code] = challenge
        return {"code": code}

    def exchange(self, given: dict[str, str]) -> tuple[int, dict[str, str], bytes]:
        """A code counts once, and so does a token for renewal, as where Auth0 rotates them."""
        self.redeemed.append(given.get("code") or given["refresh_token"])
        if given["grant_type"] == "authorization_code":
            digest = sha256(given["code_verifier"].encode()).digest()
            good = self.codes.pop(given["code"], "") == urlsafe_b64encode(digest).rstrip(b"=").decode()
        else:
            good = self.tokens[-1:] == [given["refresh_token"]]
        if not good:
            return 403, {}, json.dumps({"error": "invalid_grant", "error_description": "Invalid authorization code"}).encode()
        self.tokens.append(f"renewal-{len(self.tokens)}")
        now_s = self.now_s or int(time.time())
        token: dict[str, Any] = {
            "access_token": self.made.token(now_s, exp=now_s + self.life_s),
            "id_token": self.made.token(now_s, aud=CLIENT, name="Änne"),
            "refresh_token": self.tokens[-1],
            "expires_in": self.life_s,
            "token_type": "Bearer",
        }
        if not self.renews:
            del token["refresh_token"]
        return 200, {"cache-control": "no-store"}, json.dumps(token).encode()


@asynccontextmanager
async def login_provider(tls: ssl.SSLContext, callbacks: Iterable[str] = ()) -> AsyncIterator[tuple[LoginProvider, int]]:
    """The provider, and its port."""
    provider = LoginProvider()
    provider.callbacks += callbacks
    async with listening(provider.serve, tls) as port:
        provider.start(f"https://127.0.0.1:{port}")
        yield provider, port
