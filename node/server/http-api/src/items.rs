//! The items of a request that has an outcome for each. An invalid item gets its problem here, and only the others reach the service.

use crate::problem::HttpProblem;

/// For each item, its problem, or what its outcome needs besides the response of the service.
pub(crate) struct RequestItems<T>(Vec<Result<T, HttpProblem>>);

impl<T> RequestItems<T> {
    /// Also returns the messages of the valid items, for the service.
    pub(crate) fn split<M>(checked: impl IntoIterator<Item = Result<(T, M), HttpProblem>>) -> (Self, Vec<M>) {
        let mut messages = Vec::new();
        let items = checked.into_iter().map(|item| {
            let (kept, message) = item?;
            messages.push(message);
            Ok(kept)
        });
        (Self(items.collect()), messages)
    }

    /// Gives each valid item its response; `None` unless there is one for each.
    pub(crate) fn join<R>(self, responses: Vec<R>) -> Option<Vec<Result<(T, R), HttpProblem>>> {
        let mut responses = responses.into_iter();
        let joined = self.0.into_iter().map(|item| match item {
            Ok(kept) => responses.next().map(|response| Ok((kept, response))),
            Err(problem) => Some(Err(problem)),
        });
        let joined = joined.collect::<Option<_>>()?;
        responses.next().is_none().then_some(joined)
    }
}
