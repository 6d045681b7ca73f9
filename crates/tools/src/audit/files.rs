//! Finds audit logs with their rotated files, and opens them.

use crate::display::printable;
use flate2::bufread::MultiGzDecoder;
use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

const STDIN: &str = "-";
/// Levels of a directory that are searched: itself, and one below it for each member.
const DIRECTORY_LEVELS_MAX: usize = 2;
const COMPRESSED_SUFFIXES: [&str; 4] = [".gz", ".zst", ".xz", ".bz2"];
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
/// The first bytes of other compressed formats, with the programs that read them.
const OTHER_MAGICS: [(&[u8], &str); 3] =
    [(b"\x28\xb5\x2f\xfd", "zstdcat"), (b"\xfd7zXZ", "xzcat"), (b"BZh", "bzcat")];

pub fn name(path: &Path) -> String {
    printable(path.as_os_str().as_encoded_bytes())
}

/// All files that the arguments stand for, each once.
pub fn find(arguments: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut paths = Vec::new();
    for path in arguments {
        let found = expand(path).map_err(|error| format!("{}: {error}", name(path)))?;
        if found.is_empty() {
            return Err(format!("{}: no such file, or an empty directory", name(path)));
        }
        paths.extend(found);
    }
    let mut inodes = HashSet::new();
    paths.retain(|path| fs::metadata(path).map_or(true, |it| inodes.insert((it.dev(), it.ino()))));
    Ok(paths)
}

fn expand(path: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::metadata(path) {
        _ if path == Path::new(STDIN) => Ok(vec![path.to_owned()]),
        Ok(it) if it.is_dir() => files_in(path, DIRECTORY_LEVELS_MAX),
        Ok(it) if it.is_file() => Ok([vec![path.to_owned()], rotated_files(path)?].concat()),
        Ok(it) if it.file_type().is_fifo() => Ok(vec![path.to_owned()]),
        Ok(_) => Err(io::Error::other("not a file, a directory or a pipe")),
        // After logrotate has moved a log, it is missing until its next line.
        Err(error) if error.kind() == ErrorKind::NotFound => rotated_files(path),
        Err(error) => Err(error),
    }
}

fn files_in(directory: &Path, levels: usize) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    // The parent of a bare file name is empty.
    for entry in fs::read_dir(Path::new(".").join(directory))? {
        let path = directory.join(entry?.file_name());
        if path.is_file() {
            files.push(path);
        } else if path.is_dir() && levels > 1 {
            files.extend(files_in(&path, levels - 1)?);
        }
    }
    files.sort();
    Ok(files)
}

fn rotated_files(log: &Path) -> io::Result<Vec<PathBuf>> {
    let file_name = |path: &Path| name(path.file_name().unwrap_or_default().as_ref());
    let mut files = files_in(log.parent().unwrap_or(log), 1)?;
    files.retain(|file| is_rotation_of(&file_name(log), &file_name(file)));
    Ok(files)
}

/// Whether a member or logrotate gives the name `other` to an old part of `log`.
fn is_rotation_of(log: &str, other: &str) -> bool {
    let other = COMPRESSED_SUFFIXES.iter().find_map(|it| other.strip_suffix(it)).unwrap_or(other);
    let (stem, extension) = log.split_at(log.rfind('.').unwrap_or(log.len()));
    let infix = || other.strip_prefix(stem)?.strip_suffix(extension);
    let Some(mark) = other.strip_prefix(log).or_else(infix) else { return false };
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    // A date begins with its year, unlike the number of another member in "audit-2.log".
    let is_date = |text: &str| {
        text.get(..4).is_some_and(is_number)
            && text.chars().all(|it| it.is_ascii_digit() || "-_.T".contains(it))
    };
    mark.is_empty()
        || mark.strip_prefix('.').is_some_and(is_number)
        || mark.strip_prefix(['-', '_', '.']).is_some_and(is_date)
}

/// Opens a file or standard input. Compression is recognised by the content.
pub fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    let mut input: Box<dyn BufRead> = match path == Path::new(STDIN) {
        true => Box::new(io::stdin().lock()),
        false => Box::new(BufReader::new(File::open(path)?)),
    };
    let head = input.fill_buf()?;
    if let Some((_, program)) = OTHER_MAGICS.iter().find(|(magic, _)| head.starts_with(magic)) {
        let advice = format!("only gzip is supported; use '{program} FILE | rusd audit -'");
        return Err(io::Error::other(advice));
    }
    Ok(match head.starts_with(GZIP_MAGIC) {
        true => Box::new(BufReader::new(MultiGzDecoder::new(input))),
        false => input,
    })
}

#[cfg(test)]
mod tests {
    use super::is_rotation_of;

    #[test]
    fn rotated_names_exclude_the_logs_of_other_members() {
        let own = "a-2026-12-26T16-31-07.412.log.gz";
        for name in [own, "a.log.1", "a.log.12.gz", "a.log-20261226.zst", "a.3.log", "a.log.gz"] {
            assert!(is_rotation_of("a.log", name), "{name}");
        }
        for name in ["a-2.log", "a2.log", "a-2-2026-12-26T16-31-07.412.log", "a.log.swp"] {
            assert!(!is_rotation_of("a.log", name), "{name}");
        }
    }
}
