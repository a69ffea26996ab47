//! Filters as sets of subjects. They are compared by samples, not by their entries as in the core.

use raftlog_proto::v1::ConsumerFilter;

/// No subject of the log and no entry of a filter has this character.
const UNUSED: char = '~';

pub(super) fn selects(filter: &ConsumerFilter, subject: &str) -> bool {
    if filter.subjects.is_empty() && filter.prefixes.is_empty() {
        return !subject.starts_with('$');
    }
    filter.subjects.iter().any(|own| own == subject)
        || filter.prefixes.iter().any(|prefix| subject.starts_with(prefix))
}

/// A subject for each entry, which no narrower entry selects, and one that only a filter without entries selects.
pub(super) fn samples(filter: &ConsumerFilter) -> impl Iterator<Item = String> {
    let of_prefixes = filter.prefixes.iter().map(|prefix| format!("{prefix}{UNUSED}"));
    let of_entries = filter.subjects.iter().cloned().chain(of_prefixes);
    of_entries.chain([UNUSED.to_string()])
}

/// Whether `outer` selects everything that `inner` selects.
pub(super) fn covers(outer: &ConsumerFilter, inner: &ConsumerFilter) -> bool {
    samples(inner).all(|subject| selects(outer, &subject) || !selects(inner, &subject))
}

/// The filter after a named worker has added its entries. No simulated filter has `$` or many entries, so one filter can hold both.
pub(super) fn widened(filter: &ConsumerFilter, declared: &ConsumerFilter) -> ConsumerFilter {
    if covers(declared, filter) {
        return declared.clone();
    }
    if covers(filter, declared) {
        return filter.clone();
    }
    let merge = |first: &[String], second: &[String]| {
        let mut texts = [first, second].concat();
        texts.sort_unstable();
        texts.dedup();
        texts
    };
    ConsumerFilter {
        subjects: merge(&filter.subjects, &declared.subjects),
        prefixes: merge(&filter.prefixes, &declared.prefixes),
    }
}
