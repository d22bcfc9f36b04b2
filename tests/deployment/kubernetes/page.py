"""Reads the code blocks of a page in docs/operate/, and types them into a shell."""

import re
import shlex
import textwrap
from pathlib import Path

from processes import attempt, expect

DOCS = Path(__file__).resolve().parents[3] / "docs" / "operate"


def blocks(heading: str, count: int, name: str = "kubernetes.md") -> list[str]:
    """The code blocks between `heading` and the next heading. There must be `count`, so that a new one is not overlooked."""
    found = re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", (DOCS / name).read_text(), re.MULTILINE | re.DOTALL)
    text = found[1] if found else ""
    code = [textwrap.dedent(block).strip() for block in re.findall(r"^ *```\w+\n(.*?)^ *```$", text, re.MULTILINE | re.DOTALL)]
    expect(len(code) == count, f'{name} has {len(code)} code blocks below "{heading}", and the test types {count}')
    return code


def command_count(block: str) -> int:
    """The number of commands in a block."""
    return len(re.split(r"\n|;|&&|\|+", block.replace("\\\n", " ")))


class Shell:
    """Runs each block in a new bash, after `prelude`. The first command that fails ends the block."""

    def __init__(self, prelude: str) -> None:
        self.prelude = prelude

    def command(self, block: str, **variables: str) -> list[str]:
        """The command line that runs `block` with `variables`."""
        settings = [f"{name}={shlex.quote(value)}" for name, value in variables.items()]
        return ["bash", "-euo", "pipefail", "-c", "\n".join([self.prelude, *settings, block])]

    def type(self, block: str, **variables: str) -> str:
        """Runs a block that must succeed. Prints and returns its output."""
        code, printed = self.show(block, variables)
        expect(code == 0, f"the last block ended with {code}")
        return printed

    def refused(self, block: str, reason: str, **variables: str) -> None:
        """Runs a block that must fail, and print `reason`."""
        code, printed = self.show(block, variables)
        expect(code != 0 and reason in printed, f'the last block was to fail with "{reason}"')

    def show(self, block: str, variables: dict[str, str]) -> tuple[int, str]:
        """Prints a block, runs it, and prints its output. Returns the exit code and the output."""
        print(f"$ {block}")
        done = attempt(self.command(block, **variables))
        if done.stdout:
            print(done.stdout.rstrip("\n"))
        return done.returncode, done.stdout
