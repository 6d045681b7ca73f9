//! Finds a JSON value at the beginning of a text that may still be arriving, and notes where its
//! parts are. Nothing is read twice, however small the pieces, and nothing recurses.

pub const TEXT_BYTES_MAX: usize = i32::MAX as usize;
/// Levels that a value may have (Go v1.26 `encoding/json/scanner.go` maxNestingDepth).
const LEVELS_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Object,
    Array,
    /// A string, or the name of what follows it in an object.
    Text,
    Number,
    Bool,
    Null,
}

/// A part and where it is. A request may have one for every two of its bytes: they are small.
#[derive(Clone, Copy, Debug)]
pub struct Token {
    pub part: Part,
    start: u32,
    end: u32,
    after: u32,
}

impl Token {
    /// The place of the next one that is not within it.
    pub fn after(&self) -> usize {
        self.after as usize
    }
}

/// A value in its text.
#[derive(Clone, Copy)]
pub struct Tape<'a> {
    pub text: &'a [u8],
    pub tokens: &'a [Token],
}

impl<'a> Tape<'a> {
    /// The text of a part.
    pub fn raw(&self, at: usize) -> &'a [u8] {
        let token = &self.tokens[at];
        &self.text[token.start as usize..token.end as usize]
    }

    /// The text of a string without its quotes. Escapes are not resolved.
    pub fn unquoted(&self, at: usize) -> &'a [u8] {
        let raw = self.raw(at);
        &raw[1..raw.len() - 1]
    }

    pub fn part(&self, at: usize) -> Part {
        self.tokens[at].part
    }

    /// The indexes of an array's elements, or of an object's names and values in turn.
    pub fn children(self, at: usize) -> impl Iterator<Item = usize> {
        let within = move |child: usize| (child < self.tokens[at].after()).then_some(child);
        std::iter::successors(within(at + 1), move |child| within(self.tokens[*child].after()))
    }

    /// The indexes of each name and value of an object.
    pub fn members(self, at: usize) -> impl Iterator<Item = (usize, usize)> {
        self.children(at).step_by(2).map(|name| (name, name + 1))
    }

    /// The value up to a part, and from there on.
    pub fn around(&self, at: usize) -> (&'a [u8], &'a [u8]) {
        let whole = self.tokens[0].start as usize;
        let value = &self.text[whole..self.tokens[0].end as usize];
        value.split_at(self.tokens[at].start as usize - whole)
    }
}

/// What was found so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scanned {
    /// A whole value, which ends here.
    Value { end: usize },
    /// The text ends within a value.
    Part,
    /// There was only white space.
    Nothing,
}

/// What may come next.
#[derive(Clone, Copy)]
enum Next {
    Value,
    /// A value, or the end of an array that is empty.
    FirstElement,
    Name,
    /// A name, or the end of an object that is empty.
    FirstName,
    Colon,
    /// A comma or the end of what the value is in.
    End,
    InText,
    Escape,
    Hex(u8),
    InNumber(Digits),
    /// The rest of `true`, `false` or `null`, of which so many bytes are there.
    InWord(&'static str, usize),
}

/// Where in a number.
#[derive(Clone, Copy)]
enum Digits {
    Minus,
    Zero,
    Whole,
    Point,
    Fraction,
    Exponent,
    Sign,
    Power,
}

pub struct Scanner {
    tokens: Vec<Token>,
    /// Objects and arrays that are not closed, by their place in `tokens`.
    open: Vec<usize>,
    next: Next,
    /// The text that came last is the name of a value.
    is_name: bool,
    at: usize,
}

impl Default for Scanner {
    fn default() -> Self {
        let (tokens, open) = (Vec::new(), Vec::new());
        Scanner { tokens, open, next: Next::Value, is_name: false, at: 0 }
    }
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

/// Go's words for a byte that does not belong.
fn refused(byte: u8, where_: &str) -> String {
    let shown = match byte {
        b'\'' => r"\'".to_owned(),
        b'"' => "\"".to_owned(),
        b'\\' => r"\\".to_owned(),
        0x07 => r"\a".to_owned(),
        0x08 => r"\b".to_owned(),
        0x0c => r"\f".to_owned(),
        b'\n' => r"\n".to_owned(),
        b'\r' => r"\r".to_owned(),
        b'\t' => r"\t".to_owned(),
        0x0b => r"\v".to_owned(),
        0..0x20 | 0x7f => format!(r"\x{byte:02x}"),
        0x80..=0xa0 | 0xad => format!(r"\u{byte:04x}"),
        _ => char::from(byte).to_string(),
    };
    format!("invalid character '{shown}' {where_}")
}

impl Scanner {
    /// Goes on with `text`, which begins as the one before and has at most [`TEXT_BYTES_MAX`];
    /// `ends` if nothing will follow it.
    pub fn scan(&mut self, text: &[u8], ends: bool) -> Result<Scanned, String> {
        while let Some(&byte) = text.get(self.at) {
            if matches!(self.next, Next::InText) {
                let rest = &text[self.at..];
                let plain = |byte: &u8| !matches!(byte, b'"' | b'\\' | 0..0x20);
                let skipped = rest.iter().take_while(|byte| plain(byte)).count();
                if skipped > 0 {
                    self.at += skipped;
                    continue;
                }
            }
            if self.step(byte)? {
                return Ok(Scanned::Value { end: self.at });
            }
        }
        if ends && self.open.is_empty() && self.is_number() {
            self.close_literal();
            return Ok(Scanned::Value { end: self.at });
        }
        Ok(if self.tokens.is_empty() { Scanned::Nothing } else { Scanned::Part })
    }

    /// A value that is all of `text`.
    pub fn whole(text: &[u8]) -> Result<Scanner, String> {
        let mut scanner = Scanner::default();
        let Scanned::Value { end } = scanner.scan(text, true)? else {
            return Err("unexpected end of JSON input".to_owned());
        };
        match text[end..].iter().find(|byte| !is_space(**byte)) {
            Some(more) => Err(refused(*more, "after top-level value")),
            None => Ok(scanner),
        }
    }

    /// The value that was found in `text`.
    pub fn tape<'a>(&'a self, text: &'a [u8]) -> Tape<'a> {
        Tape { text, tokens: &self.tokens }
    }

    /// Whether what is there is a number that may be over.
    fn is_number(&self) -> bool {
        use Digits::{Fraction, Power, Whole, Zero};
        matches!(self.next, Next::InNumber(Zero | Whole | Fraction | Power))
    }

    /// Takes a byte; true if the value is over with it, or before it.
    fn step(&mut self, byte: u8) -> Result<bool, String> {
        let next = match self.next {
            Next::InText => match byte {
                b'"' => {
                    self.at += 1;
                    return Ok(self.close_literal());
                }
                b'\\' => Next::Escape,
                _ => return Err(refused(byte, "in string literal")),
            },
            Next::Escape => match byte {
                b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"' => Next::InText,
                b'u' => Next::Hex(4),
                _ => return Err(refused(byte, "in string escape code")),
            },
            Next::Hex(left) if byte.is_ascii_hexdigit() => {
                if left == 1 {
                    Next::InText
                } else {
                    Next::Hex(left - 1)
                }
            }
            Next::Hex(_) => {
                return Err(refused(byte, r"in \u hexadecimal character escape"));
            }
            Next::InNumber(digits) => match digits.then(byte)? {
                Some(digits) => Next::InNumber(digits),
                // The byte is for what the number is in.
                None => return Ok(self.close_literal()),
            },
            Next::InWord(word, there) => {
                let wanted = word.as_bytes()[there];
                if byte != wanted {
                    let where_ = format!("in literal {word} (expecting '{}')", char::from(wanted));
                    return Err(refused(byte, &where_));
                }
                if there + 1 == word.len() {
                    self.at += 1;
                    return Ok(self.close_literal());
                }
                Next::InWord(word, there + 1)
            }
            next if is_space(byte) => next,
            Next::FirstElement if byte == b']' => return Ok(self.close()),
            Next::FirstName if byte == b'}' => return Ok(self.close()),
            Next::Value | Next::FirstElement => self.begin(byte)?,
            Next::Name | Next::FirstName if byte == b'"' => {
                self.push(Part::Text);
                self.is_name = true;
                Next::InText
            }
            Next::Name | Next::FirstName => {
                return Err(refused(byte, "looking for beginning of object key string"));
            }
            Next::Colon if byte == b':' => Next::Value,
            Next::Colon => return Err(refused(byte, "after object key")),
            Next::End => match (byte, self.is_in_object()) {
                (b',', true) => Next::Name,
                (b',', false) => Next::Value,
                (b'}', true) | (b']', false) => return Ok(self.close()),
                (_, true) => return Err(refused(byte, "after object key:value pair")),
                (_, false) => return Err(refused(byte, "after array element")),
            },
        };
        self.next = next;
        self.at += 1;
        Ok(false)
    }

    fn is_in_object(&self) -> bool {
        self.open.last().is_some_and(|&at| self.tokens[at].part == Part::Object)
    }

    fn push(&mut self, part: Part) {
        let (at, after) = (self.at as u32, self.tokens.len() as u32 + 1);
        self.tokens.push(Token { part, start: at, end: at, after });
    }

    fn begin(&mut self, byte: u8) -> Result<Next, String> {
        let (part, next) = match byte {
            b'{' => (Part::Object, Next::FirstName),
            b'[' => (Part::Array, Next::FirstElement),
            b'"' => (Part::Text, Next::InText),
            b'-' => (Part::Number, Next::InNumber(Digits::Minus)),
            b'0' => (Part::Number, Next::InNumber(Digits::Zero)),
            b'1'..=b'9' => (Part::Number, Next::InNumber(Digits::Whole)),
            b't' => (Part::Bool, Next::InWord("true", 1)),
            b'f' => (Part::Bool, Next::InWord("false", 1)),
            b'n' => (Part::Null, Next::InWord("null", 1)),
            _ => return Err(refused(byte, "looking for beginning of value")),
        };
        if matches!(part, Part::Object | Part::Array) {
            if self.open.len() == LEVELS_MAX {
                return Err(refused(byte, "exceeded max depth"));
            }
            self.open.push(self.tokens.len());
        }
        self.push(part);
        Ok(next)
    }

    /// Ends the text, number or word that came last; true if the whole value is over with it.
    fn close_literal(&mut self) -> bool {
        let last = self.tokens.len() - 1;
        self.tokens[last].end = self.at as u32;
        self.next = if std::mem::take(&mut self.is_name) { Next::Colon } else { Next::End };
        self.open.is_empty()
    }

    /// Ends the innermost object or array with the byte at hand.
    fn close(&mut self) -> bool {
        self.at += 1;
        if let Some(open) = self.open.pop() {
            let after = self.tokens.len() as u32;
            let token = &mut self.tokens[open];
            (token.end, token.after) = (self.at as u32, after);
        }
        self.next = Next::End;
        self.open.is_empty()
    }
}

impl Digits {
    /// What the number goes on with; `None` if it is over before `byte`.
    fn then(self, byte: u8) -> Result<Option<Digits>, String> {
        use Digits::*;
        let is_digit = byte.is_ascii_digit();
        Ok(match (self, byte) {
            (Minus, b'0') => Some(Zero),
            (Minus | Whole, _) if is_digit => Some(Whole),
            (Minus, _) => return Err(refused(byte, "in numeric literal")),
            (Zero | Whole, b'.') => Some(Point),
            (Point | Fraction, _) if is_digit => Some(Fraction),
            (Point, _) => {
                return Err(refused(byte, "after decimal point in numeric literal"));
            }
            (Zero | Whole | Fraction, b'e' | b'E') => Some(Exponent),
            (Exponent, b'+' | b'-') => Some(Sign),
            (Exponent | Sign | Power, _) if is_digit => Some(Power),
            (Exponent | Sign, _) => {
                return Err(refused(byte, "in exponent of numeric literal"));
            }
            (Zero | Whole | Fraction | Power, _) => None,
        })
    }
}
