//! Shortens a cell's text so that it still differs from the others in its column.

/// Returns ASCII `text` in at most `width` characters, with `~` for each part that is left out.
///
/// The middle is cut out, since keys tend to differ at both ends. If one of `others` would then
/// look the same, the places where they differ are kept instead.
pub fn shorten(text: &str, others: &[&str], width: usize) -> String {
    let short = without_middle(text, width);
    let others = || others.iter().filter(|other| **other != text);
    if others().all(|other| without_middle(other, width) != short) {
        return short;
    }
    let first_difference = |other: &&str| {
        text.bytes().zip(other.bytes()).take_while(|(own, other)| own == other).count()
    };
    let places = Vec::from_iter([0].into_iter().chain(others().map(first_difference)));
    let mut candidates = (0..width).rev().map(|radius| around(text, &places, radius));
    candidates.find(|candidate| candidate.len() <= width).unwrap_or(short)
}

fn without_middle(text: &str, width: usize) -> String {
    if text.len() <= width {
        return text.to_owned();
    }
    let kept = width.saturating_sub(1);
    format!("{}~{}", &text[..kept / 2], &text[text.len() - kept.div_ceil(2)..])
}

/// The characters of `text` that are within `radius` of one of `places`.
fn around(text: &str, places: &[usize], radius: usize) -> String {
    let (mut short, mut was_kept) = (String::new(), true);
    for (at, character) in text.char_indices() {
        let is_kept = places.iter().any(|place| place.abs_diff(at) <= radius);
        if is_kept || was_kept {
            short.push(if is_kept { character } else { '~' });
        }
        was_kept = is_kept;
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_place_where_keys_differ_is_kept() {
        let gap = "-".repeat(30);
        let keys = ["1x", "1y", "2x", "2y"].map(|it| {
            let (first, second) = it.split_at(1);
            format!("/{gap}{first}{gap}{second}{gap}")
        });
        let keys = keys.each_ref().map(String::as_str);
        let short = keys.map(|key| shorten(key, &keys, 12));
        assert_eq!(short, ["/-~-1-~-x-~", "/-~-1-~-y-~", "/-~-2-~-x-~", "/-~-2-~-y-~"]);
        assert_eq!(shorten("/a/long/key", &["/b/long/key"], 7), "/a/~key");
    }
}
