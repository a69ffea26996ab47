//! Pages of the list of subjects, as clients get them. The log is read only for the facts that the index of subjects lacks.

use std::ops::RangeInclusive;

use prost::Message as _;
use raftlog_model::ids::OperationIndex;
use raftlog_net::budget::{ClientFairnessKey, MemoryBudgetReservation};
use raftlog_proto::schedule::SCHEDULE_PREFIX;
use raftlog_proto::{SHORT_SUBJECTS_PAGE_BYTES_MAX, SUBJECT_BYTES_MAX, SUBJECTS_PAGE_BYTES_MAX, v1};

use super::batch::ENCODED_BYTES_MAX;
use super::{LogHashVisibility, OperationReader, to_logged_operation};
use crate::committed::LogReadError;
use crate::subjects::{LatestSubjectOperation, OperationFilter, SubjectListPage, SubjectLookupError};

const LIMIT_DEFAULT: usize = 100;
pub(super) const LIMIT_MAX: usize = 1_000;
/// No subject with its index and time is longer, and neither are the fields of a response that follow its subjects.
pub(super) const ENTRY_BYTES_MAX: usize = SUBJECT_BYTES_MAX + 32;
/// The number of the field `subjects`.
const SUBJECTS_FIELD: u32 = 1;

const _: () = assert!((LIMIT_MAX + 1) * ENTRY_BYTES_MAX <= SHORT_SUBJECTS_PAGE_BYTES_MAX);

pub(super) fn limit_of(request: &v1::ListSubjectsRequest) -> usize {
    match usize::try_from(request.limit).unwrap_or(LIMIT_MAX) {
        0 => LIMIT_DEFAULT,
        limit => limit.min(LIMIT_MAX),
    }
}

/// The memory that it takes to encode a page of at most `bytes_max`.
fn memory_for(request: &v1::ListSubjectsRequest, bytes_max: usize) -> usize {
    let limit = limit_of(request);
    // The subjects are in memory twice while they are encoded.
    let subjects = 2 * (limit + 1) * ENTRY_BYTES_MAX;
    let operations = if request.with_operations {
        bytes_max.min(limit * ENCODED_BYTES_MAX)
    } else {
        0
    };
    subjects + operations
}

impl OperationReader {
    /// The encoded `ListSubjectsResponse` for the log up to the committed operation `to`, and its share of the budget.
    pub async fn list_subjects(
        &self,
        request: &v1::ListSubjectsRequest,
        to: OperationIndex,
        hashes: LogHashVisibility,
        client: ClientFairnessKey,
    ) -> Result<(Vec<u8>, MemoryBudgetReservation), LogReadError> {
        if request.schedules() != v1::ScheduleListing::Unspecified {
            return Box::pin(self.list_schedules(request, to, client)).await;
        }
        let mut share = self.pages.share_for(client);
        let needed = memory_for(request, SUBJECTS_PAGE_BYTES_MAX);
        if !share.try_grow(needed) {
            // Most pages are far shorter than they could be, and need not wait for slow readers of long pages.
            let mut short = self.short_pages.share_for(client);
            short
                .grow(memory_for(request, SHORT_SUBJECTS_PAGE_BYTES_MAX))
                .await;
            if let Some(page) = self
                .encode_page(request, to, hashes, SHORT_SUBJECTS_PAGE_BYTES_MAX)
                .await?
            {
                short.shrink_to(page.len());
                return Ok((page, short));
            }
            drop(short);
            share.grow(needed).await;
        }
        let page = self.encode_page(request, to, hashes, usize::MAX).await?;
        let page = page.expect("no page is that long");
        share.shrink_to(page.len());
        Ok((page, share))
    }

    /// Has the index fill the page that `empty` makes for the operations of a request.
    pub(super) async fn fill_page(
        &self,
        request: &v1::ListSubjectsRequest,
        to: OperationIndex,
        empty: impl FnOnce(RangeInclusive<OperationIndex>) -> SubjectListPage,
    ) -> Result<SubjectListPage, LogReadError> {
        let from = OperationIndex(request.from_index.max(1));
        let held_from = || self.first_readable_from(from, Some(&OperationFilter::any_subject()));
        let page = empty(held_from()?..=to);
        match self.index.list(page).await {
            Ok(page) => Ok(page),
            Err(SubjectLookupError::Stopping) => Err(LogReadError::Stopping),
            Err(SubjectLookupError::TimedOut) => {
                held_from()?;
                let why = "this replicator's index of subjects is busy or being rebuilt: try again later, or ask another replicator";
                Err(LogReadError::Busy(why.into()))
            }
        }
    }

    /// `None` if the page has more than `bytes_max`.
    async fn encode_page(
        &self,
        request: &v1::ListSubjectsRequest,
        to: OperationIndex,
        hashes: LogHashVisibility,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, LogReadError> {
        let empty = |operations| {
            let mut page =
                SubjectListPage::new(&request.prefix, &request.after, limit_of(request), operations);
            // A client without hashes is limited to prefixes, and its rule for `$` does not cover schedules.
            if hashes == LogHashVisibility::Hidden && !request.prefix.starts_with(SCHEDULE_PREFIX) {
                page.omit_schedules();
            }
            page
        };
        let page = self.fill_page(request, to, empty).await?;
        let mut bytes = Vec::new();
        let mut end = page.end.as_ref();
        let mut last = None;
        for (subject, latest) in &page.subjects {
            let Some(mut listed) = self.listed(subject, *latest, request.with_operations).await? else {
                continue;
            };
            if let Some(operation) = &mut listed.operation {
                hashes.apply(operation);
            }
            let length = prost::encoding::message::encoded_len(SUBJECTS_FIELD, &listed);
            let page_bytes = bytes.len() + length + ENTRY_BYTES_MAX;
            if page_bytes > bytes_max {
                return Ok(None);
            }
            if last.is_some() && page_bytes > SUBJECTS_PAGE_BYTES_MAX {
                end = last;
                break;
            }
            prost::encoding::message::encode(SUBJECTS_FIELD, &listed, &mut bytes);
            last = Some(subject);
        }
        let rest = v1::ListSubjectsResponse {
            next: end.map_or_default(|end| String::from_utf8_lossy(end).into()),
            searched_through: to.0,
            ..Default::default()
        };
        bytes.extend(rest.encode_to_vec());
        bytes.shrink_to_fit();
        Ok(Some(bytes))
    }

    /// `None` if the operation has expired since the index was asked.
    async fn listed(
        &self,
        subject: &[u8],
        latest: LatestSubjectOperation,
        with_operation: bool,
    ) -> Result<Option<v1::ListedSubject>, LogReadError> {
        let mut listed = v1::ListedSubject {
            subject: String::from_utf8_lossy(subject).into(),
            index: latest.index.0,
            ..Default::default()
        };
        match latest.time {
            Some(time) if !with_operation => listed.time_micros = time.0,
            _ => {
                let Some(operation) = self.look_up_kept(latest.index).await? else {
                    return Ok(None);
                };
                let operation = to_logged_operation(operation);
                listed.time_micros = operation.time_micros;
                listed.operation = with_operation.then_some(operation);
            }
        }
        Ok(Some(listed))
    }
}
