//! Checks that the pages of a feed follow each other, up to its last. Pure.

use std::collections::HashMap;

use anyhow::{Result, ensure};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    super::{
        ImportRefusal,
        order::{EarlierStreamEvents, check_stream_count},
    },
    is_bare_link,
};
use crate::{operation::json_fields::JsonFields, terminal::text};

const EMBED_ADVICE: &str = "links without their events: read the feed with ?embed=body";

struct KurrentFeedProgress {
    /// As its first page says.
    earlier: EarlierStreamEvents,
    /// The last position in the feed that an entry has named.
    last: Option<u64>,
    /// The number of entries since, which have named none.
    unnumbered: u64,
    /// Its name, if its last page so far is not its head.
    unfinished: Option<Box<str>>,
}

pub(in super::super) struct KurrentFeedChecker {
    allows_gaps: bool,
    /// By the hash of the name, which is empty for `$all`.
    feeds: HashMap<u64, KurrentFeedProgress>,
    pub(super) has_bare_link: bool,
    pub(super) has_event: bool,
}

impl KurrentFeedChecker {
    pub(in super::super) fn new(arguments: &super::super::ImportArgs) -> Self {
        Self {
            allows_gaps: arguments.allow_gaps,
            feeds: HashMap::new(),
            has_bare_link: false,
            has_event: false,
        }
    }

    /// Takes the next page, with its oldest entry first. Returns what the feed has before the input's first page of it.
    pub(super) fn add_page(
        &mut self,
        page: &JsonFields<'_>,
        entries: &[JsonFields<'_>],
    ) -> Result<EarlierStreamEvents> {
        // A link to a deleted event looks the same, with any `embed`.
        ensure!(
            entries.is_empty() || !entries.iter().all(is_bare_link) || self.allows_gaps,
            ImportRefusal(format!(
                "this page has only {EMBED_ADVICE}; if you have, they were all deleted, which --allow-gaps accepts"
            ))
        );
        check_stream_count(self.feeds.len() + 1)?;
        let name = page
            .text("streamId")
            .filter(|name| name != "$all")
            .unwrap_or_default();
        let feed = self.feeds.entry(xxh3_64(name.as_bytes()));
        let feed = feed.or_insert_with(|| KurrentFeedProgress {
            earlier: before_first_page(page, &name),
            last: None,
            unnumbered: 0,
            unfinished: None,
        });
        // The entries of `$all` have the positions in their own streams, and its pages never say that they are its head.
        if name.is_empty() {
            return Ok(feed.earlier);
        }
        for entry in entries {
            let Some(position) = entry.number("positionEventNumber") else {
                feed.unnumbered += 1;
                continue;
            };
            let unnumbered = std::mem::take(&mut feed.unnumbered);
            let Some(last) = feed.last.replace(position) else {
                continue;
            };
            let follows = |advice: &str| {
                let feed = text::quote(name.as_bytes());
                ImportRefusal(format!(
                    "entry {position} of the feed {feed} follows {last}: {advice}"
                ))
            };
            ensure!(
                position >= last,
                follows("give each page once, and the oldest first")
            );
            ensure!(
                position - last <= unnumbered + 1 || self.allows_gaps,
                follows(
                    "a page is missing or out of order, so give them all with the oldest first, or give --allow-gaps"
                )
            );
        }
        let has_more = page.get("headOfStream").is_some_and(|json| json.get() == "false");
        feed.unfinished = has_more.then(|| name.into());
        Ok(feed.earlier)
    }

    pub(in super::super) fn finish(&self) -> Result<()> {
        ensure!(
            self.has_event || !self.has_bare_link,
            "the input has only {EMBED_ADVICE}"
        );
        let unfinished = self.feeds.values().filter_map(|feed| feed.unfinished.as_deref());
        if let Some(name) = unfinished.min().filter(|_| !self.allows_gaps) {
            anyhow::bail!(
                "the feed {} goes on after its last page in the input: add the pages at the link `previous` until one has `headOfStream` \
                 true, or give --allow-gaps to import only this part",
                text::quote(name.as_bytes())
            );
        }
        Ok(())
    }
}

/// The link `next` leads to older events. Without links, only the feed of a single stream shows that a page is missing.
fn before_first_page(page: &JsonFields<'_>, name: &str) -> EarlierStreamEvents {
    let links = page
        .get("links")
        .map(|json| serde_json::from_str::<Vec<JsonFields<'_>>>(json.get()));
    let is_next = |link: &JsonFields<'_>| link.text("relation").as_deref() == Some("next");
    match links.and_then(Result::ok).filter(|links| !links.is_empty()) {
        Some(links) if links.iter().any(is_next) => EarlierStreamEvents::OnOtherPage,
        Some(_) => EarlierStreamEvents::Deleted,
        None if name.is_empty() || name.starts_with('$') => EarlierStreamEvents::Unknown,
        None => EarlierStreamEvents::OnOtherPage,
    }
}
