//! Parses version 1 of HCL, which Consul uses, and JSON, which is a part of it.
//!
//! Libraries for HCL read version 2, which rejects quoted keys and commas between attributes, and evaluates `${…}`.

/// The deepest nesting. It bounds the recursion; the configuration of Consul has fewer than ten levels.
const DEPTH_MAX: usize = 32;

/// A value, with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// The line on which it starts.
    pub line: usize,
    /// The value.
    pub value: Value,
}

/// A value of any type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// `null`.
    Null,
    /// Numbers and booleans are texts too, so `port = "80"` works, and so does a number as a value of metadata.
    Text(String),
    /// `[…]`.
    List(Vec<Node>),
    /// `{…}`. A key may be repeated.
    Table(Vec<(String, Node)>),
}

/// A text is neither HCL nor JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyntaxError {
    /// The line of the error.
    pub line: usize,
    /// What is wrong.
    pub text: String,
}

struct Parser<'a> {
    rest: &'a str,
    line: usize,
    /// In JSON, `${` has no meaning for the end of a string.
    is_json: bool,
}

/// Parses a text whose lines end with `\n`.
pub fn parse(text: &str) -> Result<Node, SyntaxError> {
    let mut parser = Parser {
        rest: text,
        line: 1,
        is_json: false,
    };
    parser.skip_blank()?;
    if parser.rest.starts_with('[') {
        return Err(parser.problem("expected an object, such as {\"services\": […]}"));
    }
    parser.is_json = parser.rest.starts_with('{');
    let root = if parser.is_json {
        parser.value(0)?
    } else {
        parser.table(0)?
    };
    parser.skip_blank()?;
    if parser.rest.is_empty() {
        Ok(root)
    } else {
        Err(parser.expected("the end of the file"))
    }
}

// === impl Node ===

impl Node {
    /// The items of a list, or else the value itself.
    pub fn into_items(self) -> Vec<Self> {
        match self.value {
            Value::List(items) => items,
            Value::Null => Vec::new(),
            Value::Text(_) | Value::Table(_) => vec![self],
        }
    }
}

// === impl SyntaxError ===

impl SyntaxError {
    fn at(line: usize, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { line, text }
    }
}

// === impl Parser ===

impl<'a> Parser<'a> {
    /// Reads entries up to a closing brace or the end of the text, and consumes neither.
    fn table(&mut self, depth: usize) -> Result<Node, SyntaxError> {
        let line = self.line;
        let mut entries = Vec::new();
        loop {
            self.skip_blank()?;
            if self.rest.is_empty() || self.rest.starts_with('}') {
                let value = Value::Table(entries);
                return Ok(Node { line, value });
            }
            entries.push(self.entry(depth)?);
            self.skip_blank()?;
            self.eat(",");
        }
    }

    /// Reads `key = value`, `"key": value`, `key { … }`, or `key "label" { … }`, which nests the label in the key.
    fn entry(&mut self, depth: usize) -> Result<(String, Node), SyntaxError> {
        let line = self.line;
        let key = if self.eat("\"") {
            self.string()?
        } else {
            self.word("a key")?.to_owned()
        };
        self.skip_blank()?;
        let is_labelled = self.line == line && self.rest.starts_with(|it: char| it == '"' || it.is_alphabetic());
        let node = if self.eat("=") || self.eat(":") || self.rest.starts_with('{') {
            self.value(depth)?
        } else if is_labelled && !self.is_json && depth < DEPTH_MAX {
            let value = Value::Table(vec![self.entry(depth + 1)?]);
            Node { line, value }
        } else {
            let sign = if self.is_json { ':' } else { '=' };
            return Err(SyntaxError::at(
                line,
                format!("expected `{sign}` between a key and its value"),
            ));
        };
        Ok((key, node))
    }

    fn value(&mut self, depth: usize) -> Result<Node, SyntaxError> {
        self.skip_blank()?;
        let line = self.line;
        let value = if depth >= DEPTH_MAX {
            return Err(self.problem(format!("more than {DEPTH_MAX} levels are nested")));
        } else if self.eat("{") {
            let table = self.table(depth + 1)?;
            if !self.eat("}") {
                return Err(SyntaxError::at(line, "this `{` is not closed"));
            }
            table.value
        } else if self.eat("[") {
            self.list(depth + 1)?
        } else if self.eat("\"") {
            Value::Text(self.string()?)
        } else if self.eat("<<") {
            Value::Text(self.heredoc()?)
        } else {
            match self.word("a value")? {
                "null" => Value::Null,
                word if ["true", "false"].contains(&word) || word.parse::<f64>().is_ok() => {
                    Value::Text(word.to_owned())
                }
                word => match word.strip_prefix("0x").and_then(|it| u64::from_str_radix(it, 16).ok()) {
                    Some(number) => Value::Text(number.to_string()),
                    None => return Err(self.problem("expected a value; put text in double quotes")),
                },
            }
        };
        Ok(Node { line, value })
    }

    fn list(&mut self, depth: usize) -> Result<Value, SyntaxError> {
        let mut items = Vec::new();
        loop {
            self.skip_blank()?;
            if self.eat("]") {
                return Ok(Value::List(items));
            }
            items.push(self.value(depth)?);
            self.skip_blank()?;
            if !self.eat(",") && !self.rest.starts_with(']') {
                return Err(self.expected("`,` or `]`"));
            }
        }
    }

    /// Reads the rest of a string. Within `${…}`, all characters are plain text, quotes too.
    fn string(&mut self) -> Result<String, SyntaxError> {
        let line = self.line;
        let mut text = String::new();
        let mut braces = 0_usize;
        loop {
            match self.next() {
                Some('"') if braces == 0 => return Ok(text),
                Some('\\') if braces == 0 => text.push(self.escape()?),
                Some(character) if character != '\n' || braces > 0 => {
                    if character == '{' && (braces > 0 || (text.ends_with('$') && !self.is_json)) {
                        braces += 1;
                    } else if character == '}' {
                        braces = braces.saturating_sub(1);
                    }
                    text.push(character);
                }
                Some(_) | None => return Err(SyntaxError::at(line, "this string is not closed")),
            }
        }
    }

    fn escape(&mut self) -> Result<char, SyntaxError> {
        let invalid = self.problem("invalid escape in a string; write a backslash as \\\\");
        let code = match self.next() {
            Some(plain @ ('"' | '\\' | '/')) => Some(plain.into()),
            Some('a') => Some(7),
            Some('b') => Some(8),
            Some('t') => Some(9),
            Some('n') => Some(10),
            Some('v') => Some(11),
            Some('f') => Some(12),
            Some('r') => Some(13),
            Some(first @ '0'..='3') => self
                .digits(2, 8)
                .zip(first.to_digit(8))
                .map(|(low, high)| high * 64 + low),
            Some('x') => self.digits(2, 16),
            Some('U') => self.digits(8, 16),
            Some('u') => match self.digits(4, 16) {
                Some(high @ 0xD800..0xDC00) if self.eat("\\u") => {
                    let low = self.digits(4, 16).filter(|low| (0xDC00..0xE000).contains(low));
                    low.map(|low| 0x1_0000 + (high - 0xD800) * 0x400 + (low - 0xDC00))
                }
                code => code,
            },
            Some(_) | None => None,
        };
        code.and_then(char::from_u32).ok_or(invalid)
    }

    fn digits(&mut self, count: usize, radix: u32) -> Option<u32> {
        let code = u32::from_str_radix(self.rest.get(..count)?, radix).ok()?;
        self.advance(count);
        Some(code)
    }

    /// Reads the rest of `<<END` or `<<-END`. The second form removes the indentation of its last line.
    fn heredoc(&mut self) -> Result<String, SyntaxError> {
        let unclosed = self.problem("this heredoc is not closed");
        let is_indented = self.eat("-");
        let marker = self.word("the marker of a heredoc")?;
        self.rest_of_line();
        let mut lines: Vec<&str> = Vec::new();
        while self.eat("\n") {
            let line = self.rest_of_line();
            if line.trim() == marker {
                let indentation = &line[..line.len() - line.trim_start().len()];
                let strips = is_indented && lines.iter().all(|line| line.starts_with(indentation));
                let start = if strips { indentation.len() } else { 0 };
                return Ok(lines.iter().flat_map(|line| [&line[start..], "\n"]).collect());
            }
            lines.push(line);
        }
        Err(unclosed)
    }

    fn word(&mut self, expected: &str) -> Result<&'a str, SyntaxError> {
        let end = self.rest.find(|it: char| !it.is_alphanumeric() && !"_-.+".contains(it));
        match end.unwrap_or(self.rest.len()) {
            0 => Err(self.expected(expected)),
            len => Ok(self.advance(len)),
        }
    }

    /// Skips white space and comments.
    fn skip_blank(&mut self) -> Result<(), SyntaxError> {
        loop {
            self.advance(self.rest.len() - self.rest.trim_start().len());
            if self.eat("#") || self.eat("//") {
                self.rest_of_line();
            } else if self.eat("/*") {
                let end = self.rest.find("*/");
                self.advance(end.ok_or_else(|| self.problem("this comment is not closed"))? + 2);
            } else {
                return Ok(());
            }
        }
    }

    fn rest_of_line(&mut self) -> &'a str {
        self.advance(self.rest.find('\n').unwrap_or(self.rest.len()))
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let is_next = self.rest.starts_with(prefix);
        if is_next {
            self.advance(prefix.len());
        }
        is_next
    }

    fn next(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.advance(character.len_utf8());
        Some(character)
    }

    fn advance(&mut self, len: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest;
        self.line += taken.matches('\n').count();
        taken
    }

    /// Quotes only one character: the text may contain a secret.
    fn expected(&self, expected: &str) -> SyntaxError {
        self.problem(match self.rest.chars().next() {
            Some('\'' | '“' | '”' | '„' | '‘' | '’') => {
                format!("expected {expected}; use straight double quotes")
            }
            Some(found) => format!("expected {expected}, found {found:?}"),
            None => format!("expected {expected}, found the end of the file"),
        })
    }

    fn problem(&self, text: impl Into<String>) -> SyntaxError {
        SyntaxError::at(self.line, text)
    }
}
