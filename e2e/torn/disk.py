"""A model of a file system on a disk that loses power. It does no I/O.

- Data that fsync or fdatasync has covered stays.
- Each other sector, of 512 or 4096 bytes, is whole, in any version that it has had since.
- A file that grew has its old size, its new size, or a page boundary between them.
- Creations, links, renames, deletions, truncations and allocations form one journal, of which a prefix stays. An fsync
  commits the journal up to the last entry about its file or directory.

This is harsher than ext4 (data=ordered) and XFS in one way: a new size, or a rename over a file, may reach the disk
before the data, which then reads as zeros. There is no garbage within a sector, and no disk that ignores a flush.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from random import Random

PAGE_BYTES = 4096
SECTOR_BYTES = (512, 4096)
# rusd trusts a database whose modification time it knows, and verifies any other. Both paths need states.
KNOWN_MTIME_SHARE = 0.85


@dataclass(frozen=True, eq=False)
class FileImage:
    """The contents of a file: `data`, then zeros up to `size`. Hard links share one object."""

    data: bytes
    size: int
    mtime_ns: int | None = None

    def contents(self) -> bytes:
        return self.data.ljust(self.size, b"\0")


# Relative paths, parents first. A directory is None.
DiskState = dict[str, FileImage | None]


@dataclass(frozen=True)
class Write:
    # The position in the trace at which the call returned.
    position: int
    offset: int
    data: bytes

    def sectors(self, sector_bytes: int) -> range:
        return range(self.offset // sector_bytes, (self.offset + len(self.data) - 1) // sector_bytes + 1)

    def part(self, sector: int, sector_bytes: int) -> "Write":
        begin = max(self.offset, sector * sector_bytes)
        return Write(self.position, begin, self.data[begin - self.offset : (sector + 1) * sector_bytes - self.offset])


@dataclass(frozen=True)
class Resize:
    position: int
    size: int
    journal_entry: int


Change = Write | Resize


@dataclass
class Contents:
    """A sparse file: `data`, then zeros up to `size`."""

    data: bytearray = field(default_factory=bytearray)
    size: int = 0

    def copy(self) -> "Contents":
        return Contents(self.data.copy(), self.size)

    def apply(self, change: Change) -> None:
        if isinstance(change, Resize):
            self.size = change.size
            del self.data[change.size :]
            return
        end = change.offset + len(change.data)
        self.data.extend(bytes(max(0, change.offset - len(self.data))))
        self.data[change.offset : end] = change.data
        self.size = max(self.size, end)


@dataclass(eq=False)
class File:
    synced: Contents = field(default_factory=Contents)
    unsynced: list[Change] = field(default_factory=list)
    # The size that a process sees.
    size: int = 0
    # The modification time that the member has read since its last write.
    mtime_ns: int | None = None
    # The last journal entry about it, counted from 1.
    journal_entry: int = 0

    def cached(self) -> Contents:
        """Returns the contents that a process sees."""
        contents = self.synced.copy()
        for change in self.unsynced:
            contents.apply(change)
        return contents

    def torn(self, journal_length: int, sector_bytes: int, rng: Random) -> Contents:
        """Returns contents that a power cut may leave, if it keeps `journal_length` entries of the journal."""
        changes: list[Change] = []
        for change in self.unsynced:
            if isinstance(change, Resize) and change.journal_entry > journal_length:
                break
            changes.append(change)
        last_write = choose_sector_versions(changes, sector_bytes, rng)
        contents = self.synced.copy()
        old_size = new_size = contents.size
        for index, change in enumerate(changes):
            if isinstance(change, Resize):
                contents.apply(change)
                old_size = new_size = change.size
                continue
            new_size = max(new_size, change.offset + len(change.data))
            for sector in change.sectors(sector_bytes):
                if index <= last_write[sector]:
                    contents.apply(change.part(sector, sector_bytes))
        between = max(old_size, rng.randint(old_size, new_size) // PAGE_BYTES * PAGE_BYTES)
        size = rng.choice((old_size, between, new_size, new_size))
        return Contents(contents.data[:size], size)


def choose_sector_versions(changes: list[Change], sector_bytes: int, rng: Random) -> dict[int, int]:
    """Maps each written sector to the index of the last change that reaches it, or to -1 if none does."""
    writes: dict[int, list[int]] = defaultdict(list)
    for index, change in enumerate(changes):
        if isinstance(change, Write):
            for sector in change.sectors(sector_bytes):
                writes[sector].append(index)
    current = choose_current_sectors(sorted(writes), rng) if writes else set()
    return {
        sector: indexes[-1] if sector in current else rng.choice([-1, *indexes[:-1]])
        for sector, indexes in writes.items()
    }


def choose_current_sectors(sectors: list[int], rng: Random) -> set[int]:
    """Chooses the sectors that have their newest version. Chance alone would rarely leave a single hole."""
    pivot = rng.choice(sectors[:2] + sectors[-2:] + sectors[:: max(1, len(sectors) // 4)])
    match rng.choice(["random"] * 3 + ["one hole"] * 2 + ["head", "tail", "all", "none"]):
        case "random":
            share = rng.choice((0.1, 0.5, 0.9))
            return {sector for sector in sectors if rng.random() < share}
        case "one hole":
            return set(sectors) - {pivot}
        case "head":
            return {sector for sector in sectors if sector < pivot}
        case "tail":
            return {sector for sector in sectors if sector >= pivot}
        case "all":
            return set(sectors)
    return set()


@dataclass(eq=False)
class Directory:
    # The entries that a process sees.
    entries: dict[str, "Inode"] = field(default_factory=dict)
    journal_entry: int = 0

    def locate(self, path: str) -> "Location":
        *parents, name = path.strip("/").split("/")
        directory = self
        for parent in parents:
            child = directory.entries[parent]
            assert isinstance(child, Directory), path
            directory = child
        return Location(directory, name)


Inode = File | Directory


@dataclass(frozen=True)
class Location:
    """A name in a directory."""

    directory: Directory
    name: str

    def inode(self) -> Inode | None:
        return self.directory.entries.get(self.name) if self.name else self.directory


# Names that change atomically. None removes one.
JournalEntry = dict[Location, Inode | None]


class Disk:
    def __init__(self, state: DiskState | None = None) -> None:
        """Creates a disk on which `state` is durable."""
        self.root = Directory()
        self.journal: list[JournalEntry] = []
        files: dict[FileImage, File] = {}
        for path, image in (state or {}).items():
            if image and image not in files:
                contents = Contents(bytearray(image.data), image.size)
                files[image] = File(contents, size=image.size, mtime_ns=image.mtime_ns)
            self.link(self.root.locate(path), files[image] if image else Directory())
        # How many entries of the journal are durable.
        self.committed = len(self.journal)

    def link(self, location: Location, inode: Inode) -> None:
        self._record({location: inode})

    def unlink(self, location: Location) -> None:
        self._record({location: None})

    def rename(self, old: Location, new: Location) -> None:
        self._record({old: None, new: old.directory.entries[old.name]})

    def _record(self, entry: JournalEntry) -> None:
        self.journal.append(entry)
        for location, inode in entry.items():
            location.directory.journal_entry = len(self.journal)
            if inode:
                location.directory.entries[location.name] = inode
                inode.journal_entry = len(self.journal)
            else:
                del location.directory.entries[location.name]

    def resize(self, file: File, size: int, position: int) -> None:
        self._record({})
        file.journal_entry = len(self.journal)
        file.unsynced.append(Resize(position, size, file.journal_entry))
        file.size = size

    def write(self, file: File, offset: int, data: bytes, position: int) -> None:
        if data:
            file.unsynced.append(Write(position, offset, data))
            file.size = max(file.size, offset + len(data))
            file.mtime_ns = None

    def sync(self, inode: Inode, began: int) -> None:
        """Completes an fsync. It covers only the changes that had returned at position `began`."""
        self.committed = max(self.committed, inode.journal_entry)
        if isinstance(inode, File):
            covered = [change for change in inode.unsynced if change.position < began]
            for change in covered:
                inode.synced.apply(change)
            del inode.unsynced[: len(covered)]

    def cached(self) -> DiskState:
        """Returns the state that a process sees, which is also what a kill leaves."""

        def image(file: File) -> FileImage:
            return FileImage(bytes(file.cached().data), file.size, file.mtime_ns)

        tree = self._tree(len(self.journal))
        images = {file: image(file) for file in tree.values() if file}
        return {path: images[file] if file else None for path, file in tree.items()}

    def crash(self, rng: Random) -> DiskState:
        """Returns one of the states that a power cut may leave."""
        shortest, longest = self.committed, len(self.journal)
        journal_length = rng.choice((shortest, longest, rng.randint(shortest, longest)))
        sector_bytes = rng.choice(SECTOR_BYTES)

        def image(file: File) -> FileImage:
            contents = file.torn(journal_length, sector_bytes, rng)
            mtime_ns = file.mtime_ns if rng.random() < KNOWN_MTIME_SHARE else None
            return FileImage(bytes(contents.data), contents.size, mtime_ns)

        tree = self._tree(journal_length)
        images = {file: image(file) for file in tree.values() if file}
        return {path: images[file] if file else None for path, file in tree.items()}

    def _tree(self, journal_length: int) -> dict[str, File | None]:
        """Returns the paths that exist after a prefix of the journal. A directory is None."""
        entries: dict[Directory, dict[str, Inode | None]] = defaultdict(dict)
        for entry in self.journal[:journal_length]:
            for location, inode in entry.items():
                entries[location.directory][location.name] = inode

        def walk(directory: Directory, prefix: str) -> Iterator[tuple[str, File | None]]:
            for name, inode in entries[directory].items():
                if isinstance(inode, Directory):
                    yield prefix + name, None
                    yield from walk(inode, f"{prefix}{name}/")
                elif inode:
                    yield prefix + name, inode

        return dict(walk(self.root, ""))
