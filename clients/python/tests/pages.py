"""The snippets of the documentation. Only the server and the token differ from the page."""

import re
from pathlib import Path

from servers import RUN

ROOT = Path(__file__).parents[3]
FRAMEWORKS, README = ROOT / "docs/guides/agent-frameworks.md", ROOT / "clients/python/README.md"
WORKFLOWS = ROOT / "examples/workflows/README.md"


def snippets(page: Path, heading: str = "") -> list[str]:
    """The snippets below a heading. Without one, the snippets above the first heading."""
    text = page.read_text().replace("https://approvals.example.com:50051", RUN["authority"])
    text = text.replace("/run/secrets/token", RUN["tokens"]["backend"])
    section = (text.split(f"\n## {heading}\n")[1] if heading else text).split("\n## ")[0]
    return re.findall(r"```python\n(.*?)```", section, re.DOTALL)
