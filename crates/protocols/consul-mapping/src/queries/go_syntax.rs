//! Translates the regular expressions of Go for the crate `regex`, in which more characters have a meaning.

/// Escapes the characters that are literals only in Go. Leaves errors to the compiler of the expression.
pub(super) fn translate(mut rest: &str) -> String {
    let mut translated = String::new();
    while let Some(token) = next_token(&mut rest) {
        match token {
            "[" => translate_class(&mut rest, &mut translated),
            "{" if !is_repetition(rest) => translated.push_str(r"\{"),
            r"\Q" => {
                let (quoted, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
                translated.push_str(&regex::escape(quoted));
                rest = after;
            }
            _ => translated.push_str(token),
        }
    }
    translated
}

/// Removes a character or an escape sequence from the start of `rest`.
fn next_token<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let text = *rest;
    let len_of = |characters: usize| text.chars().take(characters).map(char::len_utf8).sum::<usize>();
    let (token, after) = text.split_at(match text.as_bytes() {
        [] => return None,
        [b'\\', b'x' | b'p' | b'P', b'{', ..] => text.find('}').map_or(text.len(), |at| at + 1),
        [b'\\', b'x', ..] => len_of(4),
        [b'\\', ..] => len_of(2),
        _ => len_of(1),
    });
    *rest = after;
    // These would be word boundaries.
    Some(match token {
        r"\<" => "<",
        r"\>" => ">",
        _ => token,
    })
}

/// Whether the text after a `{` begins with `N}`, `N,}` or `N,M}`.
fn is_repetition(rest: &str) -> bool {
    rest.split_once('}').is_some_and(|(counts, _)| {
        let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
        !min.is_empty() && min.bytes().chain(max.bytes()).all(|byte| byte.is_ascii_digit())
    })
}

/// Translates a class after its `[`. Go has neither nested classes nor the operators `&&`, `--` and `~~`.
fn translate_class(rest: &mut &str, translated: &mut String) {
    translated.push('[');
    if let Some(after) = rest.strip_prefix('^') {
        translated.push('^');
        *rest = after;
    }
    let start = translated.len();
    while let Some(token) = next_token(rest) {
        if token == "]" && translated.len() > start {
            translated.push(']');
            return;
        }
        if token == "["
            && let Some((name, after)) = rest.strip_prefix(':').and_then(|named| named.split_once(":]"))
        {
            translated.extend(["[:", name, ":]"]);
            *rest = after;
            continue;
        }
        translated.push_str(&escape(token));
        if !matches!(token, r"\d" | r"\D" | r"\s" | r"\S" | r"\w" | r"\W")
            && let Some(after) = rest.strip_prefix('-').filter(|after| !after.starts_with(']'))
        {
            *rest = after;
            translated.push('-');
            translated.extend(next_token(rest).map(escape));
        }
    }
}

fn escape(token: &str) -> String {
    if token.starts_with('\\') {
        token.to_owned()
    } else {
        regex::escape(token)
    }
}
