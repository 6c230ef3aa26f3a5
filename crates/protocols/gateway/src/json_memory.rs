//! Estimates the memory of parsed JSON, which can be a hundred times that of its text.

/// The first node of the B-tree of an object with fields.
const OBJECT_LEN: usize = 640;

/// A name or a value in its collection, with the spare capacity of that, and the least allocation for a text.
const VALUE_LEN: usize = 64;

/// The approximate memory in bytes of `text` as a tree of `serde_json` values. The text may be malformed.
pub fn json_memory(text: &[u8]) -> usize {
    let mut memory = text.len();
    let mut is_in_text = false;
    let mut is_escaped = false;
    let mut is_new_object = false;
    for byte in text {
        match (is_in_text, byte) {
            (true, _) if is_escaped => is_escaped = false,
            (true, b'\\') => is_escaped = true,
            (_, b'"') => is_in_text = !is_in_text,
            (false, b'{') => is_new_object = true,
            (false, b'}') => is_new_object = false,
            (false, b':') if is_new_object => (memory, is_new_object) = (memory + OBJECT_LEN, false),
            (false, b':' | b',') => memory += VALUE_LEN,
            // A list allocates four values at once.
            (false, b'[') => memory += 2 * VALUE_LEN,
            _ => {}
        }
    }
    memory
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn small_objects_count_a_hundredfold_and_texts_once() {
        let objects = format!("[{}0]", r#"{"":0},"#.repeat(1_000));
        assert!(json_memory(objects.as_bytes()) > 98 * objects.len());
        let text = format!("\"{}\"", r#"{\"\":0},\\"#.repeat(1_000));
        assert_eq!(json_memory(text.as_bytes()), text.len());
    }

    #[test]
    fn damaged_texts_do_not_panic() {
        let valid = "[a-z]{1,8}".prop_map(|name| format!("{{\"{name}\": [1, {{}}]}}").into_bytes());
        Fuzz::new("json_memory", valid).decodes(|text| json_memory(text) > OBJECT_LEN);
    }
}
