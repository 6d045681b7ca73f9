//! The files of a saved key index.

use super::*;
use rusd_mvcc::backend::Label;

fn label(number: u64) -> Label {
    [0, number, number + 1, 9].map(u64::to_be_bytes)
}

fn keep(engine: &Engine, is_first: bool, number: u64, pieces: &[&[u8]]) -> u64 {
    let mut pieces = pieces.iter();
    let mut waited = false;
    let mut next = || {
        if !std::mem::replace(&mut waited, true) {
            return Piece::Later;
        }
        pieces.next().map_or(Piece::End(label(number)), |piece| Piece::Bytes(piece.to_vec()))
    };
    engine.keep_part(is_first, &mut next).unwrap()
}

/// A label and pieces, which end where one cannot be read.
type Kept = (Label, Vec<Option<Vec<u8>>>);

fn kept(engine: &Engine) -> Vec<Kept> {
    let parts = engine.parts().into_iter();
    parts.map(|part| (part.label, part.pieces.map(Result::ok).collect())).collect()
}

#[test]
fn parts_come_back_in_their_order_until_there_is_a_new_first_one() {
    let (tmp, engine) = new_engine();
    let dir = tmp.path().join("fjall");
    engine.submit(batch(1, history(1, 50)));
    let large = vec![7; 100_000];
    assert!(keep(&engine, true, 1, &[&large, b"b"]) > 100_000);
    // It counts only once the rows are in tables.
    assert_eq!(engine.shared.current.read().active.bytes(), 0);
    keep(&engine, false, 2, &[]);
    assert_eq!(engine.keep_part(true, &mut || Piece::Void).unwrap(), 0);
    let parts = [(label(1), vec![Some(large.clone()), Some(b"b".to_vec())]), (label(2), vec![])];
    assert_eq!(kept(&engine), parts);
    engine.close().unwrap();
    drop(engine);
    // As after a kill in the middle.
    std::fs::write(dir.join("KEYS.new"), b"half").unwrap();
    let engine = open(&dir).engine;
    assert_eq!(kept(&engine), parts);
    keep(&engine, true, 3, &[b"c"]);
    assert_eq!(kept(&engine), [(label(3), vec![Some(b"c".to_vec())])]);
}

#[test]
fn a_damaged_part_is_told_from_a_whole_one() {
    let (tmp, engine) = new_engine();
    let dir = tmp.path().join("fjall");
    keep(&engine, true, 1, &[&[1; 50], &[2; 50]]);
    let path = dir.join("KEYS-0");
    let whole = std::fs::read(&path).unwrap();
    for at in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x40;
        std::fs::write(&path, &bytes).unwrap();
        let found = kept(&engine);
        let is_seen = found.is_empty() || found[0].1.contains(&None);
        assert!(is_seen, "a change at {at}: {found:?}");
        std::fs::write(&path, &whole[..at]).unwrap();
        assert!(kept(&engine).is_empty(), "cut off at {at}");
    }
}
