#!/usr/bin/env bash
# Builds an Adaptive Card's RichTextBlock with the Teams SDK (microsoft-teams-cards 2.1.1).
# The card schema allows a string as the short form of a TextRun, for each inline separately.
# So one would expect a plain label followed by a monospace run to be accepted.
# Instead the SDK accepts only all strings or all runs, although it accepts the same block
# as part of a parsed card.
# Seen on 2026-12-26: ValidationError for the mixed list.
# This affects bots that show a literal value, such as a command, after a label.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check microsoft-teams-cards==2.1.1 pydantic==2.14.4

cat >main.py <<'PYTHON'
from microsoft_teams.cards import AdaptiveCard, RichTextBlock, TextRun
from pydantic import ValidationError

command = TextRun(text="make clean", font_type="Monospace")
for name, inlines in (
    ("strings", ["Command: ", "make clean"]),
    ("runs", [TextRun(text="Command: "), command]),
    ("mixed", ["Command: ", command]),
):
    try:
        RichTextBlock(inlines=inlines)
        print(f"{name}: accepted")
    except ValidationError:
        print(f"{name}: ValidationError")

block = {"type": "RichTextBlock", "inlines": ["Command: ", {"type": "TextRun", "text": "make clean"}]}
card = AdaptiveCard.model_validate({"type": "AdaptiveCard", "version": "1.4", "body": [block]})
print("mixed, in a parsed card: kept =", card.model_dump(exclude_none=True)["body"] == [block])
PYTHON

got=$(venv/bin/python main.py)
want='strings: accepted
runs: accepted
mixed: ValidationError
mixed, in a parsed card: kept = True'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
