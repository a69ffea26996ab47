//! A client's `SubmitStream`. Its operations get positions and sequences without gaps. They are committed in
//! any order, and each must be acknowledged once, in the order of the stream.
//!
//! A chunk of an even kind is a `SubmitStreamRequest`; the first chunk opens the stream. A chunk of an odd
//! kind commits an operation: the first byte selects a waiting operation. Its index is the next index, or the
//! second byte, if any, which is an earlier index.

use raftlog_server::fuzzing::AppendStreamFuzzHarness;

use crate::{FuzzInputChunk, chunks};

/// A stream, and the expected acknowledgements.
struct SubmitStreamFuzzHarness {
    stream: AppendStreamFuzzHarness,
    /// Positions of operations that are not committed yet.
    waiting: Vec<u64>,
    accepted: u64,
    acknowledged: u64,
    next_index: u64,
}

/// The entry point of this fuzz target.
pub fn stream(data: &[u8]) {
    let mut fixture: Option<SubmitStreamFuzzHarness> = None;
    for chunk in chunks(data) {
        match &mut fixture {
            None => fixture = SubmitStreamFuzzHarness::begin(&chunk),
            Some(fixture) => fixture.handle(&chunk),
        }
    }
    if let Some(mut fixture) = fixture {
        while !fixture.waiting.is_empty() {
            fixture.commit(0, None);
        }
        assert_eq!(
            fixture.acknowledged, fixture.accepted,
            "all committed operations are acknowledged"
        );
    }
}

impl SubmitStreamFuzzHarness {
    fn begin(chunk: &FuzzInputChunk) -> Option<Self> {
        let (stream, taken) = AppendStreamFuzzHarness::begin(chunk.bytes.clone())?;
        let mut fixture = Self {
            stream,
            waiting: Vec::new(),
            accepted: 0,
            acknowledged: 0,
            next_index: 1 << 32,
        };
        fixture.accept(taken.into_iter().map(|(position, _)| position));
        Some(fixture)
    }

    fn handle(&mut self, chunk: &FuzzInputChunk) {
        if chunk.kind.is_multiple_of(2) {
            let taken = self.stream.request(chunk.bytes.clone()).unwrap_or_default();
            self.accept(taken.into_iter().map(|(position, _)| position));
        } else {
            let number = chunk.bytes.first().copied().unwrap_or_default();
            let earlier = chunk.bytes.get(1).map(|&index| u64::from(index));
            self.commit(usize::from(number), earlier);
        }
    }

    fn accept(&mut self, positions: impl Iterator<Item = u64>) {
        for position in positions {
            assert_eq!(position, self.accepted, "positions have no gaps");
            self.accepted += 1;
            self.waiting.push(position);
        }
    }

    fn commit(&mut self, number: usize, earlier: Option<u64>) {
        if self.waiting.is_empty() {
            return;
        }
        let position = self.waiting.remove(number % self.waiting.len());
        let index = earlier.unwrap_or(self.next_index);
        self.next_index += 1;
        let runs = self.stream.committed(position, index);
        self.acknowledged += runs.iter().map(|(_, count)| count).sum::<u64>();
        let first_waiting = self.waiting.iter().min().copied().unwrap_or(self.accepted);
        assert_eq!(
            self.acknowledged, first_waiting,
            "operations are acknowledged up to the first waiting operation"
        );
    }
}
