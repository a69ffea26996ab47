//! The text that Python makes of bytes, such as `b'a\xff'`. `json.dumps` writes it if it is given `default=str`.

/// `None` for any other text.
pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    let [b'b', quote @ (b'\'' | b'"'), inner @ .., last] = text.as_bytes() else {
        return None;
    };
    let mut rest = (quote == last).then_some(inner)?;
    let mut bytes = Vec::new();
    while !rest.is_empty() {
        let (byte, after) = match rest {
            [b'\\', b'x', high, low, after @ ..] => (*hex::decode([*high, *low]).ok()?.first()?, after),
            [b'\\', b'n', after @ ..] => (b'\n', after),
            [b'\\', b'r', after @ ..] => (b'\r', after),
            [b'\\', b't', after @ ..] => (b'\t', after),
            [b'\\', byte @ (b'\\' | b'\''), after @ ..] => (*byte, after),
            [byte @ b' '..=b'~', after @ ..] if byte != quote && *byte != b'\\' => (*byte, after),
            _ => return None,
        };
        bytes.push(byte);
        rest = after;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_python_prints_is_decoded() {
        assert_eq!(decode(r#"b'\x00\xff\n\r\t\\\'"'"#).unwrap(), b"\0\xff\n\r\t\\'\"");
        assert_eq!(decode(r#"b"it's""#).unwrap(), b"it's");
        assert_eq!(decode("b''").unwrap(), b"");
        for text in [
            "", "b'", "bad", "b'a\"", "b'a'b'", r"b'\'", r"b'\xf'", r"b'\q'", "b'ä'",
        ] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}
