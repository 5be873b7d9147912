"""The sources of a bearer token."""

import os
import re
from collections.abc import Callable
from pathlib import Path

from .errors import Unavailable

Token = str | Callable[[], str]
"""A token, or a function that returns the current one. It is called for each attempt, and must not
block an event loop.
"""

TOKEN_OR_JWT = re.compile(r"\b(aa_[\w-]{43}|eyJ[\w-]+\.[\w-]+\.)")


class TokenFile:
    """Reads a file for each call, so that a new token takes effect at once."""

    def __init__(self, path: str | Path) -> None:
        # This comes before the read, whose error would quote the path. Unlike `Path.exists`,
        # `os.path.exists` raises nothing for a name that is too long.
        if TOKEN_OR_JWT.search(str(path)) and not os.path.exists(path):
            raise ValueError("token_file looks like a token: pass a file's path, or pass the token as token=...")
        self._path = Path(path)
        self._last = self._read()

    def __call__(self) -> str:
        try:
            self._last = self._read()
        except ValueError:
            pass  # Use the last token while the file is being replaced.
        return self._last

    def _read(self) -> str:
        try:
            token = self._path.read_text(encoding="utf-8-sig").strip()
        except (OSError, ValueError) as error:
            raise ValueError(f"{self._path}: {error}") from error
        if not _is_valid(token):
            raise ValueError(f"{self._path} does not contain a token")
        return token


def checked(token: Token) -> Token:
    """Raises ValueError unless it is a valid token or a function."""
    if not callable(token) and not _is_valid(token):
        raise ValueError("token: must be a function, or a string of visible ASCII characters")
    return token


def current(token: Token) -> str:
    """Raises Unavailable if the function fails, so that no call goes out under another identity."""
    try:
        text = token() if callable(token) else token
    except Exception as error:
        raise Unavailable("the token function failed") from error
    if not _is_valid(text):
        raise Unavailable("the token function did not return a token")
    return text


def _is_valid(token: object) -> bool:
    return isinstance(token, str) and token != "" and all("!" <= c <= "~" for c in token)
