"""The programs to package: reads from their ELF headers which architecture and libraries they need."""

import re
import struct
import sys

NAMES = ("kvorum", "kvorumctl")

# Debian's and OCI's name of an architecture, by the number in an ELF header.
ARCHITECTURES = {62: "amd64", 183: "arm64"}

LOAD, DYNAMIC, INTERPRETER = 1, 2, 3
NEEDED, STRING_TABLE, STRING_TABLE_SIZE = 1, 5, 10


class Elf:
    """A program or a library.

    architecture -- "amd64" or "arm64"
    interpreter  -- the path of the dynamic linker; empty for a library or a static program
    needed       -- the names of the libraries that it is linked to
    libc         -- the oldest version of glibc that has all its symbols, such as (2, 34); (0, 0) without glibc
    """

    def __init__(self, path):
        self.path = path
        if not path.is_file():
            sys.exit(f"{path} is missing")
        self.content = path.read_bytes()
        if self.content[:6] != b"\x7fELF\x02\x01":
            sys.exit(f"{path} is not a program for Linux on a 64-bit processor")
        machine = self._unpack("<H", 18)[0]
        if machine not in ARCHITECTURES:
            sys.exit(f"{path} is for another architecture than {' and '.join(ARCHITECTURES.values())}")
        self.architecture = ARCHITECTURES[machine]
        self._read_segments()

    def _unpack(self, form, offset):
        try:
            return struct.unpack_from(form, self.content, offset)
        except struct.error:
            sys.exit(f"{self.path} is incomplete")

    def _read_segments(self):
        first, = self._unpack("<Q", 32)
        size, count = self._unpack("<HH", 54)
        segments = [self._unpack("<IIQQQQ", first + number * size) for number in range(count)]
        self.interpreter, self.needed, self.libc = "", [], (0, 0)
        for kind, _, offset, _, _, length in segments:
            if kind == INTERPRETER:
                self.interpreter = self.content[offset:offset + length].rstrip(b"\0").decode()
            elif kind == DYNAMIC:
                self._read_dynamic(segments, offset, length)

    def _read_dynamic(self, segments, offset, length):
        tags = [self._unpack("<QQ", at) for at in range(offset, offset + length, 16)]
        values = dict(tags)
        if STRING_TABLE not in values:
            return
        address = values[STRING_TABLE]
        start = next(
            offset + address - start
            for kind, _, offset, start, _, size in segments
            if kind == LOAD and start <= address < start + size
        )
        strings = self.content[start:start + values[STRING_TABLE_SIZE]]
        self.needed = [strings[at:strings.index(b"\0", at)].decode() for tag, at in tags if tag == NEEDED]
        versions = re.findall(rb"GLIBC_(\d+)\.(\d+)", strings)
        self.libc = max(((int(major), int(minor)) for major, minor in versions), default=(0, 0))


def read(folder):
    """The programs in a folder, by name. All are of one architecture."""
    programs = {name: Elf(folder / name) for name in NAMES}
    architectures = {program.architecture for program in programs.values()}
    if len(architectures) > 1:
        sys.exit(f"the programs in {folder} are for different architectures")
    return programs
