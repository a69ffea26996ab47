//! Quantities of bytes and of CPU as Kubernetes writes them.

/// The units of bytes, from the largest to the smallest.
const UNITS: [(&str, u128); 9] = [
    ("Ti", 1 << 40),
    ("T", 1_000_000_000_000),
    ("Gi", 1 << 30),
    ("G", 1_000_000_000),
    ("Mi", 1 << 20),
    ("M", 1_000_000),
    ("Ki", 1 << 10),
    ("k", 1_000),
    ("", 1),
];

/// The cores of a quantity such as 500m or 1.5.
pub(crate) fn cores(quantity: &str) -> Option<f64> {
    match quantity.strip_suffix('m') {
        Some(thousandths) => Some(thousandths.parse::<f64>().ok()? / 1_000.0),
        None => quantity.parse().ok(),
    }
}

/// The bytes of a quantity such as 1Gi or 500M, if it is a whole number.
pub(crate) fn bytes(quantity: &str) -> Option<u128> {
    let digits = quantity.trim_end_matches(|c: char| !c.is_ascii_digit());
    let number: u128 = digits.parse().ok()?;
    let suffix = quantity.get(digits.len()..)?;
    let (_, factor) = UNITS.into_iter().find(|(unit, _)| *unit == suffix)?;
    number.checked_mul(factor)
}

/// The quantity of exactly these bytes, in the largest unit that needs no fraction.
pub(crate) fn of_bytes(bytes: u128) -> String {
    let unit = UNITS
        .into_iter()
        .find(|(_, factor)| bytes.is_multiple_of(*factor));
    unit.map_or_else(
        || bytes.to_string(),
        |(unit, factor)| format!("{}{unit}", bytes / factor),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_converted_to_bytes() {
        for (text, expected) in [
            ("1Gi", Some(1 << 30)),
            ("1024Mi", Some(1 << 30)),
            ("500M", Some(500_000_000)),
            ("7", Some(7)),
            ("1.5Gi", None),
            ("1Pi", None),
            ("", None),
        ] {
            assert_eq!(bytes(text), expected, "{text}");
        }
    }
}
