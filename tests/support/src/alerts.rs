//! Shortens the durations in alert rules, so that tests can wait for alerts.

/// The rules, as YAML or JSON, with a second in place of each minute, and 15 seconds in place of an hour.
pub fn with_short_durations(rules: &str) -> String {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric();
    let shorten = |part: &str| {
        let word = part.trim_end_matches(is_separator);
        let seconds = [('m', 1), ('h', 15)]
            .into_iter()
            .find_map(|(unit, seconds)| Some(word.strip_suffix(unit)?.parse::<u32>().ok()? * seconds));
        seconds.map_or_else(
            || part.to_owned(),
            |seconds| part.replace(word, &format!("{seconds}s")),
        )
    };
    rules.split_inclusive(is_separator).map(shorten).collect()
}
