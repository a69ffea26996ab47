//! Checks real-time order: an event that ended before another event began must be ahead of it in the log.
//!
//! The log gives the order of all events. An append has its own position. A read, or a reported commit index, has its
//! position directly after the last operation that it includes. A history is linearizable if these positions never contradict
//! the clock.

use std::time::Instant;

/// The time since `began` in microseconds.
pub(crate) fn micros_since(began: Instant) -> u64 {
    u64::try_from(began.elapsed().as_micros()).expect("a test takes less than an age")
}

/// An event with its duration and its position in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LinearizabilityEventInterval<T> {
    pub(crate) event: T,
    /// When it began, in microseconds; `None` if earlier events do not restrict its position.
    pub(crate) began: Option<u64>,
    /// When it ended; `None` without a response.
    pub(crate) ended: Option<u64>,
    /// From [`append_position`] or [`read_position`].
    pub(crate) position: u64,
}

/// The position of the append with that operation index.
pub(crate) fn append_position(index: u64) -> u64 {
    2 * index
}

/// The position of a read that includes all operations up to `last`.
pub(crate) fn read_position(last: u64) -> u64 {
    2 * last + 1
}

/// Goes through the beginnings in order of time, and compares each event with those that ended before.
///
/// # Errors
/// Two events in the wrong order, with the earlier event first.
pub(crate) fn check<T: Copy>(spans: &[LinearizabilityEventInterval<T>]) -> Result<(), (T, T)> {
    let mut beginnings: Vec<(u64, &LinearizabilityEventInterval<T>)> = spans
        .iter()
        .filter_map(|span| Some((span.began?, span)))
        .collect();
    let mut ends: Vec<(u64, &LinearizabilityEventInterval<T>)> = spans
        .iter()
        .filter_map(|span| Some((span.ended?, span)))
        .collect();
    beginnings.sort_by_key(|(at, _)| *at);
    ends.sort_by_key(|(at, _)| *at);
    let mut ends = ends.into_iter().peekable();
    let mut highest: Option<&LinearizabilityEventInterval<T>> = None;
    for (began, later) in beginnings {
        while let Some((_, span)) = ends.next_if(|(ended, _)| *ended < began) {
            if highest.is_none_or(|highest| span.position > highest.position) {
                highest = Some(span);
            }
        }
        if let Some(earlier) = highest.filter(|earlier| earlier.position > later.position) {
            return Err((earlier.event, later.event));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(
        event: &'static str,
        times: (u64, u64),
        position: u64,
    ) -> LinearizabilityEventInterval<&'static str> {
        LinearizabilityEventInterval {
            event,
            began: Some(times.0),
            ended: Some(times.1),
            position,
        }
    }

    #[test]
    fn overlapping_events_may_be_in_any_order() {
        for (one, other) in [((0, 10), (10, 20)), ((0, 30), (10, 20)), ((10, 20), (0, 30))] {
            for positions in [(2, 4), (4, 2), (3, 3)] {
                let spans = [span("one", one, positions.0), span("other", other, positions.1)];
                assert_eq!(check(&spans), Ok(()), "{spans:?}");
            }
        }
    }

    #[test]
    fn a_position_that_contradicts_the_clock_is_found() {
        let first = (0, 10);
        let then = (11, 20);
        let append = append_position;
        let seen = read_position;
        for (earlier, later, good) in [
            (append(1), append(2), true),
            (append(2), append(1), false),
            // A read includes operations that were acknowledged before it,
            (append(2), seen(2), true),
            (append(2), seen(3), true),
            (append(2), seen(1), false),
            // does not include operations that are submitted after it,
            (seen(2), append(3), true),
            (seen(2), append(2), false),
            // and includes everything that an earlier read included.
            (seen(2), seen(2), true),
            (seen(2), seen(1), false),
        ] {
            let spans = [span("later", then, later), span("earlier", first, earlier)];
            let expected = if good { Ok(()) } else { Err(("earlier", "later")) };
            assert_eq!(check(&spans), expected, "{earlier} and then {later}");
        }
    }

    #[test]
    fn an_event_without_a_beginning_or_an_end_is_compared_by_its_known_time() {
        let stale = LinearizabilityEventInterval {
            began: None,
            ..span("stale", (0, 20), read_position(1))
        };
        let before = span("before", (0, 10), append_position(2));
        assert_eq!(check(&[before, stale]), Ok(()));
        let after = span("after", (21, 30), append_position(1));
        assert_eq!(check(&[stale, after]), Err(("stale", "after")));

        let unanswered = LinearizabilityEventInterval {
            ended: None,
            ..span("unanswered", (11, 0), append_position(1))
        };
        assert_eq!(check(&[before, unanswered]), Err(("before", "unanswered")));
        let later = span("later", (30, 40), read_position(0));
        assert_eq!(check(&[unanswered, later]), Ok(()));
    }

    #[test]
    fn a_violation_is_found_however_old_the_earlier_event_is() {
        let mut spans: Vec<_> = (1..100)
            .map(|index| span("good", (index * 10, index * 10 + 5), append_position(index)))
            .collect();
        assert_eq!(check(&spans), Ok(()));
        spans.push(span("far", (0, 1), append_position(1000)));
        spans.push(span("last", (2000, 2001), append_position(100)));
        assert_eq!(check(&spans), Err(("far", "good")));
    }
}
