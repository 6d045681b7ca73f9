//! Base64 and numbers, decoded as Go's libraries decode them.

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use std::borrow::Cow;

/// Go's decoder ignores the unused bits of the last character. The callers check the padding.
const CONFIG: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, CONFIG);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, CONFIG);
/// Digits of the largest integer (protobuf-go `internal/encoding/json/decode_number.go` maxDigits).
const DIGITS_MAX: usize = 20;

/// Decodes base64 as `jsonpb` does, which requires padding.
///
/// DEVIATION: etcd does not take the URL-safe alphabet.
pub fn padded_base64(text: Cow<'_, str>) -> Result<Vec<u8>, String> {
    let text = without_line_ends(text);
    decode(&text, true).ok_or_else(|| {
        format!("illegal base64 data at input byte {}", error_offset(text.as_bytes()))
    })
}

/// Decodes base64 as `protojson` does. It expects padding if the length, line ends included, is a
/// multiple of four, and forbids it otherwise.
pub fn any_base64(text: &str) -> Option<Vec<u8>> {
    let is_padded = text.len().is_multiple_of(4);
    if !is_padded && text.contains('=') {
        return None;
    }
    decode(&without_line_ends(text.into()), is_padded)
}

fn without_line_ends(mut text: Cow<'_, str>) -> Cow<'_, str> {
    if text.contains('\r') || text.contains('\n') {
        text.to_mut().retain(|c| !matches!(c, '\r' | '\n'));
    }
    text
}

fn decode(text: &str, needs_padding: bool) -> Option<Vec<u8>> {
    if needs_padding && !text.len().is_multiple_of(4) {
        return None;
    }
    STANDARD.decode(text).or_else(|_| URL_SAFE.decode(text)).ok()
}

/// The offset that Go's decoder reports for invalid base64.
fn error_offset(text: &[u8]) -> usize {
    let is_valid = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let valid = text.iter().take_while(|byte| is_valid(byte)).count();
    match (valid % 4, &text[valid..]) {
        // The text ends within a group of four, or between two padding characters.
        (_, []) => valid / 4 * 4,
        (2, [b'=']) => text.len(),
        // Something follows the padding.
        (2, [b'=', b'=', ..]) => valid + 2,
        (3, [b'=', ..]) => valid + 1,
        (_, _) => valid,
    }
}

/// The value of a JSON number if it is an integer, as `1.0` and `1e3` are.
pub fn integer(text: &str) -> Option<i128> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    let (digits, exponent) = digits.split_once(['e', 'E']).unwrap_or((digits, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let digits = format!("{whole}{fraction}");
    let digits = digits.trim_start_matches('0');
    if digits.is_empty() {
        return Some(0);
    }
    let significant = digits.trim_end_matches('0');
    let zeros = exponent + (digits.len() - significant.len()) as i64 - fraction.len() as i64;
    let zeros = u32::try_from(zeros).ok()?;
    if significant.len() + zeros as usize > DIGITS_MAX {
        return None;
    }
    Some(sign * significant.parse::<i128>().ok()? * 10_i128.pow(zeros))
}

/// The four hexadecimal digits of a `\u` escape, which the scanner has checked.
pub fn hex_code_unit(digits: &[u8]) -> u16 {
    let value = |byte: &u8| char::from(*byte).to_digit(16).unwrap_or(0);
    digits.iter().take(4).fold(0, |unit, byte| unit * 16 + value(byte)) as u16
}
