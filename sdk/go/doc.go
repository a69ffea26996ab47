// Package raftlog is the client of the Raft Log Replicator. It appends operations to a replicated log, reads and watches them by
// subject and by tags, runs commands ([Client.Command]) and the workers of consumers ([Client.Consume]), and queries the cluster's state
// machine. To write a state machine, see [raftlog.io/sdk/go/statemachine].
//
// Create one [Client] with [New], and use it from all goroutines: their appends share requests.
//
// # Retries and deadlines
//
// The client repeats a call until it has an answer or the context ends, if necessary at another node. A context without a deadline gets
// one of 15 seconds, see [WithTimeout]. Appends belong to a session, so a retry never appends an operation a second time. There
// are no retries after a call has returned.
//
// # Errors
//
// Every failed call returns an [*Error]. For an append, its [Outcome] says whether the operations are in the log. [errors.As] also finds
// the details of some failures: [*ConditionFailedError], [*KeyReusedError], [*NotExecutedError] and [*HistoryDroppedError].
// [errors.Is] finds [context.DeadlineExceeded], [context.Canceled] and [ErrClosed].
package raftlog
