"""The product's database, which the web server and the worker share."""

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

DATA = Path(os.environ["PLATFORM_DATA"])


def connect() -> sqlite3.Connection:
    db = sqlite3.connect(DATA / "product.sqlite", timeout=60, isolation_level=None)
    db.row_factory = sqlite3.Row
    db.execute("PRAGMA foreign_keys = ON")
    return db


def query(statement: str, *values: object) -> list[sqlite3.Row]:
    with closing(connect()) as db:
        return db.execute(statement, values).fetchall()


@contextmanager
def transaction() -> Iterator[sqlite3.Connection]:
    """Never call the authority in here, or its outage blocks every other write."""
    with closing(connect()) as db, db:
        db.execute("BEGIN IMMEDIATE")
        yield db


if __name__ == "__main__":
    connect().executescript(Path("schema.sql").read_text())
