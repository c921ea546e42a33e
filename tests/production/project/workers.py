"""The application's Python worker."""

from moot.workers import worker


@worker("python@service")
async def echo(text: str) -> str:
    return text
