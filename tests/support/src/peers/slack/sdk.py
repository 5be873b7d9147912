"""Checks a JSON list on standard input with Slack's SDK. Each item is a list of blocks, or a view."""

# The type checker's environment has no Slack SDK.
# mypy: disable-error-code="import-not-found"

import json
import sys
from typing import Any

from slack_sdk.models.blocks import Block
from slack_sdk.models.views import View


def check_blocks(blocks: list[dict[str, Any]]) -> None:
    for block in blocks:
        parsed = Block.parse(block)
        if parsed is None:
            sys.exit(f"unknown block: {block}")
        # Serialising runs the validators of the block and its elements.
        parsed.to_dict()


for item in json.load(sys.stdin):
    if isinstance(item, list):
        check_blocks(item)
    else:
        check_blocks(item["blocks"])
        View(**item).to_dict()
