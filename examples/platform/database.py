"""The product's database, which the web server and the worker share."""

import os
import sqlite3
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
def transaction():
    """SQLite has a single write lock. In PostgreSQL, lock the rows with SELECT ... FOR UPDATE."""
    with closing(connect()) as db, db:
        db.execute("BEGIN IMMEDIATE")
        yield db


if __name__ == "__main__":
    connect().executescript(Path("schema.sql").read_text())
