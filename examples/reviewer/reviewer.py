"""Approves SQL that only adds nullable columns, and leaves the rest to people.

docs/guides/reviewers.md explains how to run it.
"""

import os

from pglast import ast, enums, parse_sql
from pglast.parser import ParseError

from approval_client import Gate, Refused, proto

# Other types can bring a default or a constraint with them, as `serial` and domains do.
PLAIN_TYPES = {
    "bool",
    "bytea",
    "date",
    "float8",  # double precision
    "int2",
    "int4",
    "int8",
    "json",
    "jsonb",
    "numeric",
    "text",
    "timestamp",
    "timestamptz",
    "uuid",
    "varchar",
}


def adds_nullable_column(command: ast.AlterTableCmd) -> bool:
    if command.subtype != enums.AlterTableType.AT_AddColumn:
        return False
    column = command.def_
    type_name = ".".join(part.sval for part in column.typeName.names).removeprefix("pg_catalog.")
    constraints = {constraint.contype for constraint in column.constraints or ()}
    return type_name in PLAIN_TYPES and constraints <= {enums.ConstrType.CONSTR_NULL}


def is_routine(statement: ast.Node) -> bool:
    return (
        isinstance(statement, ast.AlterTableStmt)
        and statement.objtype == enums.ObjectType.OBJECT_TABLE
        and all(map(adds_nullable_column, statement.cmds))
    )


def review(gate: Gate, request: proto.Approval) -> None:
    """Passes `request` to `decide`, which sends its `request_hash` with the verdict."""
    sql = request.context.fields["sql"].string_value
    # The parser would ignore everything after a NUL.
    if "\0" in sql:
        return
    try:
        statements = [raw.stmt for raw in parse_sql(sql)]
    except ParseError, RecursionError:
        return

    # It never denies, because only people could then decide this action in the workspace for 24 hours.
    if statements and all(map(is_routine, statements)):
        # To require a model's agreement too, call it here.
        gate.decide(request, "approve", reason="It only adds nullable columns.")


def main() -> None:
    gate = Gate(os.environ["APPROVAL_AUTHORITY_SERVER"], os.environ["APPROVAL_AUTHORITY_TOKEN_FILE"])
    # Each start begins with the pending requests, so there is no cursor to store.
    watch = proto.WatchApprovalsRequest(start=proto.WATCH_START_PENDING, event_types=[proto.EVENT_TYPE_REQUESTED])
    for message, _ in gate.subscribe(watch):
        request = message.approval if isinstance(message, proto.Event) else message
        if isinstance(request, proto.Approval) and request.reviewable and request.action == "run_sql":
            try:
                review(gate, request)
            except Refused as refusal:
                # For example, a person has decided first.
                print(f"left {request.id} to people: {refusal}", flush=True)


if __name__ == "__main__":
    main()
