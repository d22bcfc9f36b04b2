"""Finds the errors in the logs of Kubernetes' servers that etcd does not cause too.

An error is a line of klog with the severity warning or higher, a warning of etcd's client, or a panic. Its kind is its text
without names, numbers and addresses. A kind is allowed if it occurred in the same run while etcd was the only store. Errors
that depend on a race do not occur in each run: etcd-errors.txt lists those. An error that etcd causes only in faults is not
allowed in a move.
"""

import json
import re
from collections.abc import Sequence
from pathlib import Path

KNOWN = Path(__file__).resolve().parent / "etcd-errors.txt"
KLOG = re.compile(r"[WEF]\d{4} \S+ +\d+ (\S+):\d+\] (.*)")
# The parts of a message that vary, and their replacements.
VARIABLE = [
    (r' logger="UnhandledError"| reflector="[^"]*"| type="[^"]*"', ""),
    (r"\[core\].*createTransport failed.* (desc =|Err:) ", "cannot connect to the store: "),
    (r'https://[^\s"\\]+', "URL"),
    (r"\d+\.\d+\.\d+\.\d+:6443", "API_SERVER"),
    (r"\d+\.\d+\.\d+\.\d+(:\d+)?", "ADDRESS"),
    (r"\bweb(-\w+)+", "web"),
    (r"\b[0-9a-f]{8}-[0-9a-f-]{27}\b", "UID"),
    (r"\b0x[0-9a-f]+\b|\b\d+(\.\d+)?(ns|µs|ms|s)?\b", "N"),
]


def kind(line: str) -> str | None:
    """The kind of the error in a line. None if the line is no error."""
    if found := KLOG.match(line):
        text = f"{found[1]}: {found[2]}"
    elif line.startswith('{"level":'):
        record = json.loads(line)
        if record["level"] in ("debug", "info"):
            return None
        text = f"etcd client: {record['msg']}: {record.get('error', '')}"
    elif line.startswith(("panic:", "fatal error:")):
        text = line
    else:
        return None
    for pattern, replacement in VARIABLE:
        text = re.sub(pattern, replacement, text)
    return text


class LogErrors:
    """Reads logs as they grow. `in_faults` says that members were killed or stopped since the last call."""

    def __init__(self, logs: Sequence[Path]) -> None:
        self.offsets = dict.fromkeys(logs, 0)
        # Both are indexed by `in_faults`.
        self.of_etcd: dict[bool, set[str]] = {False: set(), True: set()}
        always, _, in_faults = KNOWN.read_text().partition("\n[faults]\n")
        self.known = {False: patterns(always), True: patterns(always) + patterns(in_faults)}

    def read(self) -> dict[str, str]:
        """The kinds of the errors since the last call, each with its first line."""
        errors: dict[str, str] = {}
        for log, offset in self.offsets.items():
            new = log.read_bytes()[offset:]
            whole_lines = new[: new.rfind(b"\n") + 1]
            self.offsets[log] += len(whole_lines)
            for line in whole_lines.decode(errors="replace").splitlines():
                if found := kind(line):
                    errors.setdefault(found, f"{log}: {line}")
        return errors

    def learn(self, *, in_faults: bool) -> None:
        """Takes the errors since the last call as caused by etcd."""
        kinds = self.read().keys()
        self.of_etcd[True] |= kinds
        self.of_etcd[in_faults] |= kinds

    def unexpected(self, *, in_faults: bool) -> list[str]:
        """One line for each kind of error since the last call that etcd does not cause."""
        new = {found: line for found, line in self.read().items() if found not in self.of_etcd[in_faults]}
        return [line for found, line in new.items() if not any(pattern.search(found) for pattern in self.known[in_faults])]

    def describe_etcd(self) -> str:
        """The kinds of errors that etcd has caused in this run."""
        return "\n".join([*sorted(self.of_etcd[False]), "[faults]", *sorted(self.of_etcd[True] - self.of_etcd[False]), ""])


def patterns(text: str) -> list[re.Pattern[str]]:
    """The regular expressions in a part of etcd-errors.txt."""
    return [re.compile(line) for line in text.splitlines() if line and not line.startswith("#")]
