// Package raftlogv1 contains the messages and gRPC services of raftlog.v1, generated from the .proto files.
//
// Most applications only need [raftlog.io/sdk/go], which adds sessions and retries, and [raftlog.io/sdk/go/statemachine].
package raftlogv1

//go:generate ../generate
