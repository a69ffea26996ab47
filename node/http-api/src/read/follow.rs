//! A response that follows the log.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use raftlog_access::Pass;
use raftlog_proto::v1;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::batch::{Batch, Format};
use super::feed::{Group, Subscription};
use super::id::{self, Position, position_event};
use super::outlet::{Outlet, Stop};
use super::selection::Selection;
use super::upstream::{Budgets, Upstream};
use crate::api::Shared;
use crate::backend::Reader;
use crate::problem::Problem;

/// A response subscribes to the feed when it is at most this many operations behind the commit index,
const NEAR_OPERATIONS: u64 = 1_024;
/// and leaves when it is this far behind the feed, whose batches it would keep in memory.
const LAG_MAX: Duration = Duration::from_secs(1);

struct Follower {
    reader: Arc<dyn Reader>,
    budgets: Budgets,
    group: Arc<Group>,
    /// The client has, or does not want, the operations up to this index.
    after: u64,
    to: u64,
    /// The number of operations that the client still wants.
    limit: u64,
    /// The ID after which an event stream has resumed, until its first batch.
    resumed: Option<String>,
    /// The watch of this response alone. It ends when `after` has reached the start of the subscription.
    own: Option<Upstream>,
    subscription: Option<Subscription>,
}

pub(super) async fn start(
    shared: &Shared,
    mut selection: Selection,
    reader: Arc<dyn Reader>,
    pass: Pass,
) -> Result<Response, Problem> {
    let resumed = selection.resumed.as_ref().map(Position::id);
    let position = match (selection.resumed.take(), selection.last) {
        (Some(position), _) => position,
        (None, Some(_)) => Position::after(before_last(&selection, &*reader, &shared.budgets).await?),
        (None, None) => Position::after(selection.from - 1),
    };
    let (after, format) = (position.after, selection.view.format);
    if selection.to.is_some_and(|to| after >= to) {
        // This keeps a browser from reconnecting.
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let own = Upstream::watch(&*reader, &selection.view.watch(position), format, &shared.budgets).await?;
    let (mut outlet, response) = Outlet::open(format, Some(Arc::clone(&reader)));
    let follower = Follower {
        reader,
        budgets: shared.budgets.clone(),
        group: shared.groups.join(selection.view),
        after,
        to: selection.to.unwrap_or(u64::MAX),
        limit: selection.limit.unwrap_or(u64::MAX),
        resumed,
        own: Some(own),
        subscription: None,
    };
    let following = shared.metrics.following.clone();
    tokio::spawn(async move {
        following.inc();
        let interruption = outlet.interruption(&pass);
        let ended = tokio::select! {
            biased;
            stop = interruption => Err(stop),
            ended = follower.run(&mut outlet) => ended,
        };
        following.dec();
        outlet.end(ended, &pass).await;
    });
    Ok(response)
}

/// The index after which the last operations of a selection begin.
async fn before_last(selection: &Selection, reader: &dyn Reader, budgets: &Budgets) -> Result<u64, Status> {
    let read = selection.read();
    if read.last == 0 {
        // A watch with a filter sends a message even if it has nothing to search, and that says where the log ends.
        let end = v1::WatchRequest {
            from_index: u64::MAX - 1,
            until_current: true,
            allow_stale: read.allow_stale,
            subjects: vec!["$end".to_owned()],
            ..Default::default()
        };
        let mut upstream = Upstream::watch(reader, &end, Format::Data, budgets).await?;
        return Ok(upstream
            .next_of_watch()
            .await?
            .commit_index
            .max(selection.from - 1));
    }
    let mut upstream = Upstream::read(reader, &read, Format::Data, budgets).await?;
    let mut after = selection.from - 1;
    while let Some(batch) = upstream.next().await? {
        match batch.first_index() {
            Some(first) => return Ok(first.saturating_sub(1)),
            None => after = after.max(batch.searched_through),
        }
    }
    Ok(after)
}

impl Follower {
    async fn run(mut self, outlet: &mut Outlet) -> Result<(), Stop> {
        loop {
            let batch = self.next(outlet).await;
            if let (Err(_), Some(id)) = (&batch, self.resumed.take()) {
                outlet.write(position_event(&id).as_bytes()).await;
            }
            let batch = batch?;
            let (text, count) = batch.part(self.after, self.to, self.limit);
            self.after = self.after.max(batch.searched_through);
            self.limit -= count;
            let is_done = self.limit == 0 || self.after >= self.to;
            let is_idle =
                batch.last_index().is_none() && self.group.view.format == Format::Events && !is_done;
            let idle = is_idle.then(|| position_event(&id::of_idle(&batch.token, self.after)));
            let writing = outlet.write_held(idle.as_ref().map_or(text, String::as_bytes), &batch.share);
            leave_if_late(&mut self.subscription, batch.encoded_at, writing).await?;
            if is_done {
                // A browser reconnects with the last ID, and only gets its 204 if that has reached `to`.
                let lacks_id = self.limit > 0 && batch.part(self.to - 1, self.to, 1).1 == 0;
                if lacks_id && self.group.view.format == Format::Events {
                    let last = position_event(&id::of_idle(&batch.token, self.to));
                    outlet.write_held(last.as_bytes(), &batch.share).await?;
                }
                return Ok(());
            }
            self.choose_source(&batch);
        }
    }

    async fn next(&mut self, outlet: &mut Outlet) -> Result<Arc<Batch>, Status> {
        loop {
            match (&mut self.own, &mut self.subscription) {
                (Some(own), subscription) => {
                    // A client that does not read holds no message.
                    let receiving = async {
                        outlet.ready().await;
                        own.next_of_watch().await
                    };
                    return leave_if_late(subscription, Instant::now(), receiving)
                        .await
                        .map(Arc::new);
                }
                (None, Some(subscription)) => {
                    // Batches that are waiting go into the same piece.
                    if subscription.messages.is_empty() {
                        outlet.flush();
                        self.group.pause().await;
                    }
                    match subscription.messages.recv().await {
                        Ok(message) => return message,
                        Err(_) => self.subscription = None,
                    }
                }
                (None, None) => {
                    outlet.ready().await;
                    let view = &self.group.view;
                    let request = view.watch(Position::after(self.after));
                    self.own =
                        Some(Upstream::watch(&*self.reader, &request, view.format, &self.budgets).await?);
                }
            }
        }
    }

    /// Moves between the own watch and the feed, after a batch was written.
    fn choose_source(&mut self, batch: &Batch) {
        if batch.encoded_at.elapsed() > LAG_MAX {
            self.subscription = None;
            return;
        }
        // A position beyond this log is not checked yet, which only the own watch will do.
        if self.own.is_none() || batch.searched_through < self.after {
            return;
        }
        if self.subscription.is_none() && batch.commit_index.saturating_sub(self.after) <= NEAR_OPERATIONS {
            self.subscription = self.group.subscribe(&mut self.own, self.after);
        }
        if self
            .subscription
            .as_ref()
            .is_some_and(|it| it.after <= self.after)
        {
            self.own = None;
        }
    }
}

/// Waits for a future, and drops the subscription if that takes until [`LAG_MAX`] after `since`.
async fn leave_if_late<T>(
    subscription: &mut Option<Subscription>,
    since: Instant,
    future: impl Future<Output = T>,
) -> T {
    let mut future = pin!(future);
    tokio::select! {
        biased;
        output = &mut future => return output,
        () = async { sleep_until(since + LAG_MAX).await }, if subscription.is_some() => *subscription = None,
    }
    future.await
}
