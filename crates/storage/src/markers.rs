//! Small files in `member` that record what no checksum would tell a start.

use super::datadir::newest_engine;
use super::file_identity::{FileTimes, Fingerprint};
use super::files::{self, unless_missing};
use rusd_base::ids::MemberId;
use rusd_raft::node::Acknowledged;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Precedes the digests of the database's two meta pages in the marker of a wrong store.
const DATABASE_LINE: &str = "\ndatabase: ";

fn sync_parent(path: &Path) -> io::Result<()> {
    files::sync(path.parent().unwrap_or(Path::new(".")))
}

fn write_durably(path: &Path, text: &str) -> io::Result<()> {
    fs::write(path, text)?;
    files::sync(path)?;
    sync_parent(path)
}

fn remove_durably(path: &Path) -> io::Result<()> {
    unless_missing(fs::remove_file(path))?;
    sync_parent(path)
}

/// `member/rusd.outvoted`: the store is wrong. It holds only for the database that it was written
/// for, and not for a backup that was put in its place.
#[derive(Clone, Debug)]
pub struct Outvoted {
    member: PathBuf,
}

impl Outvoted {
    pub fn of(member: PathBuf) -> Outvoted {
        Outvoted { member }
    }

    pub fn path(&self) -> PathBuf {
        self.member.join("rusd.outvoted")
    }

    fn database(&self) -> Option<Fingerprint> {
        Fingerprint::of(&File::open(self.member.join("snap/db")).ok()?).ok()
    }

    /// The reason, if there is a marker that describes the database which is there.
    pub fn read(&self) -> Option<String> {
        let text = match fs::read(self.path()) {
            Ok(text) => String::from_utf8_lossy(&text).into_owned(),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => error.to_string(),
            Err(_) => return None,
        };
        let (reason, noted) = text.rsplit_once(DATABASE_LINE).unwrap_or((&text, ""));
        let holds = match self.database() {
            None => true,
            Some(file) if noted.is_empty() => !self.predates(&file),
            // A checkpoint that was under way may have changed one of the two.
            Some(file) => file.page_digests().iter().any(|digest| noted.contains(digest)),
        };
        holds.then(|| reason.to_owned())
    }

    /// For a marker without digests, as older versions wrote it: whether another program has
    /// written the database since.
    fn predates(&self, database: &Fingerprint) -> bool {
        let Some(marker) = FileTimes::at(&self.path()) else { return false };
        let (file, engine) = (FileTimes::of(&database.metadata), newest_engine(&self.member));
        let is_own_write = file.was_last_written() && database.is_known_to(&engine);
        marker.was_last_written() && file.changed > marker.changed && !is_own_write
    }

    /// Leaves it, durably.
    pub fn write(&self, reason: &str) -> io::Result<()> {
        let line = self.database().map(|file| file.page_digests().join(" "));
        let line = line.map(|digests| format!("{DATABASE_LINE}{digests}\n"));
        write_durably(&self.path(), &format!("{reason}{}", line.unwrap_or_default()))
    }

    /// Takes it away, durably, if it is there.
    pub fn remove(&self) -> io::Result<()> {
        remove_durably(&self.path())
    }
}

/// `member/rusd.unverified`: the store is a copy of another member's, and has not been compared
/// with a third one yet. It holds the donor's ID in hexadecimal. A stale one costs one comparison.
#[derive(Clone, Debug)]
pub struct UnverifiedMarker {
    path: PathBuf,
}

impl UnverifiedMarker {
    pub fn of(member: &Path) -> UnverifiedMarker {
        UnverifiedMarker { path: member.join("rusd.unverified") }
    }

    /// The donor, if there is a marker.
    pub fn read(&self) -> Option<MemberId> {
        u64::from_str_radix(fs::read_to_string(&self.path).ok()?.trim(), 16).ok().map(MemberId)
    }

    /// Leaves it, durably.
    pub fn write(&self, donor: MemberId) -> io::Result<()> {
        write_durably(&self.path, &format!("{donor}\n"))
    }

    /// Takes it away, durably, if it is there.
    pub fn remove(&self) -> io::Result<()> {
        remove_durably(&self.path)
    }
}

/// `member/rusd.lost-entry-INDEX-TERM`: the log lacks this entry, which the member has
/// acknowledged, so it must not vote. The numbers are hexadecimal and in the name of an empty file,
/// which fits on a full disk.
#[derive(Clone, Debug)]
pub struct LostEntryMarker {
    member: PathBuf,
}

impl LostEntryMarker {
    const PREFIX: &str = "rusd.lost-entry-";

    pub fn of(member: PathBuf) -> LostEntryMarker {
        LostEntryMarker { member }
    }

    fn path(&self, Acknowledged { index, term }: Acknowledged) -> PathBuf {
        self.member.join(format!("{}{index:x}-{term:x}", Self::PREFIX))
    }

    /// There are two after a crash in the middle of [`LostEntryMarker::set`].
    fn all(&self) -> Vec<Acknowledged> {
        let parse = |name: &str| {
            let (index, term) = name.strip_prefix(Self::PREFIX)?.split_once('-')?;
            let number = |text| u64::from_str_radix(text, 16).ok();
            Some(Acknowledged { index: number(index)?, term: number(term)? })
        };
        let files = fs::read_dir(&self.member).into_iter().flatten().flatten();
        files.filter_map(|file| parse(file.file_name().to_str()?)).collect()
    }

    /// The entry, if there is a marker.
    pub fn read(&self) -> Option<Acknowledged> {
        self.all().into_iter().max_by_key(|entry| (entry.term, entry.index))
    }

    /// Leaves the marker for `entry` and no other, durably.
    pub fn set(&self, entry: Option<Acknowledged>) -> io::Result<()> {
        if let Some(entry) = entry {
            write_durably(&self.path(entry), "")?;
        }
        let others = self.all().into_iter().filter(|other| Some(*other) != entry);
        others.map(|other| self.path(other)).try_for_each(|path| remove_durably(&path))
    }
}

/// `member/rusd.joining`: `--self-join` has created this member, which has not served clients yet.
/// It tells such a member from an operator's learner, and from a cluster that was scaled down.
#[derive(Clone, Debug)]
pub struct JoiningMarker {
    path: PathBuf,
}

impl JoiningMarker {
    pub fn of(member: &Path) -> JoiningMarker {
        JoiningMarker { path: member.join("rusd.joining") }
    }

    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    /// Creates it, durably.
    pub fn write(&self) -> io::Result<()> {
        write_durably(&self.path, "")
    }

    /// Removes it, durably, if it is there.
    pub fn remove(&self) -> io::Result<()> {
        remove_durably(&self.path)
    }
}

/// `member/rusd.waiting`: a process with `--self-join` has waited on this directory while it was
/// empty. It means nothing once there is a WAL.
#[derive(Clone, Debug)]
pub struct WaitingMarker {
    path: PathBuf,
}

impl WaitingMarker {
    pub fn of(member: &Path) -> WaitingMarker {
        WaitingMarker { path: member.join("rusd.waiting") }
    }

    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    /// Creates it, durably.
    pub fn write(&self) -> io::Result<()> {
        write_durably(&self.path, "")
    }

    /// Removes it if that is possible. One that stays beside a WAL does no harm.
    pub fn discard(&self) {
        let _ = fs::remove_file(&self.path);
    }
}
