package raftlog

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"raftlog.io/sdk/go/internal/text"
)

const (
	errorDomain               = "raftlog.io"
	reasonNoReplicator Reason = "NO_REPLICATOR"
)

// A class is the effect of a failed attempt on the log, and whether a retry can help.
type class int

const (
	// unreached: the request was not sent. Another address may work at once.
	unreached class = iota
	// unusable: nothing was appended, and the address will not work by itself. It is no node, or there is no trust.
	unusable
	// temporary: nothing was appended, and a retry may succeed.
	temporary
	// refused: this attempt appended nothing, and a retry does not help.
	refused
	// decided: the answer holds for all attempts, also for those that are still on their way.
	decided
	// lost: the outcome is unknown, and a retry with the same sequence or key can resolve it.
	lost
	// forgotten: the outcome is unknown, and stays so.
	forgotten
)

// A failure is a failed attempt. Callers that shared a request share its failure, so it never changes once they have it.
type failure struct {
	class    class
	address  string
	reason   Reason
	message  string
	metadata map[string]string
	err      error
	// isDeniedByProxy says that the reason comes from the code of a denial, because the answer has none of the cluster.
	isDeniedByProxy bool
}

// classify is pure. Only some reasons and the codes of denials guarantee that nothing was appended.
func classify(code codes.Code, reason Reason) class {
	switch reason {
	case ReasonNoLeader, ReasonNotAppended, ReasonBackpressure:
		return temporary
	case ReasonDiskFull, ReasonSessionExpired, ReasonSequenceReused, ReasonFeatureUnavailable, ReasonConditionFailed,
		ReasonConditionTooOld, ReasonIdempotencyKeyReused, ReasonUnauthenticated, ReasonForbidden, ReasonInvalidOperation,
		ReasonInvalidQuery, ReasonResultTooLong, ReasonNotApplicable:
		return refused
	case ReasonNoSuchConsumer, ReasonConsumerDiffers, ReasonTooManyConsumers:
		return decided
	case ReasonSequenceForgotten:
		return forgotten
	case ReasonLeadershipLost, ReasonForwardBroken, ReasonNotExecuted:
		return lost
	}
	switch code {
	case codes.Unauthenticated, codes.PermissionDenied:
		return refused
	case codes.Unavailable, codes.Aborted, codes.Canceled, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Internal, codes.Unknown:
		return lost
	case codes.Unimplemented:
		if reason == "" {
			return unusable
		}
	}
	return forgotten
}

// failureOf reads the error of a gRPC call.
func failureOf(address string, err error) *failure {
	answer := status.Convert(err)
	f := &failure{address: address, message: answer.Message(), err: err}
	for _, detail := range answer.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.GetDomain() == errorDomain {
			f.reason = Reason(info.GetReason())
			f.metadata = info.GetMetadata()
		}
	}
	// A proxy gives no reason.
	if f.reason == "" && answer.Code() == codes.Unauthenticated {
		f.reason = ReasonUnauthenticated
		f.isDeniedByProxy = true
	} else if f.reason == "" && answer.Code() == codes.PermissionDenied {
		f.reason = ReasonForbidden
		f.isDeniedByProxy = true
	}
	f.class = classify(answer.Code(), f.reason)
	if f.class == unusable {
		f.message = "it does not serve this call: give the client address of a current raft-node"
	} else if f.message == "" {
		f.message = answer.Code().String()
	}
	return f
}

// notConnected is the failure of an attempt without a connection.
func notConnected(address string, err error) *failure {
	f := &failure{class: unreached, address: address, message: "cannot connect: " + err.Error(), err: err}
	if errors.As(err, new(mismatchError)) {
		f.class = unusable
	}
	return f
}

// number returns a number of the metadata, or 0.
func (f *failure) number(key string) uint64 {
	number, err := strconv.ParseUint(f.metadata[key], 10, 64)
	if err != nil {
		return 0
	}
	return number
}

// details returns the error for errors.As, or nil.
func (f *failure) details() error {
	switch f.reason {
	case ReasonConditionFailed:
		return &ConditionFailedError{Subject: f.metadata["subject"], Index: f.number("index")}
	case ReasonIdempotencyKeyReused:
		return &KeyReusedError{Index: f.number("index")}
	case ReasonConditionTooOld, ReasonOutOfRange:
		if first := f.number("first_index"); first != 0 {
			return &HistoryDroppedError{FirstIndex: first}
		}
		if through := f.number("expired_through"); through != 0 {
			return &ExpiredError{ExpiredThrough: through}
		}
	}
	return nil
}

func (f *failure) String() string {
	line := text.OneLine(f.message)
	if !strings.Contains(line, string(f.reason)) {
		line = fmt.Sprintf("%s [%s]", line, text.OneLine(string(f.reason)))
	}
	return f.address + ": " + line
}

// advice is what to do next, if the message of the server does not say it.
func (f *failure) advice() string {
	switch f.reason {
	case ReasonDiskFull:
		return "free space on the leader's volume"
	case ReasonBackpressure:
		// Not a lower rate: an executor that fails or is missing causes this at any rate.
		return "if this lasts, `raftctl explain` shows whether an executor holds the cluster up"
	case ReasonFeatureUnavailable:
		return "see `raftctl feature-level`"
	case ReasonOtherPast, ReasonWrongCluster:
		return "discard what was read, and start again at an index"
	case ReasonOutOfRange:
		if first := f.number("first_index"); first != 0 {
			return fmt.Sprintf("start at index %d, and run the replicators without a --retain flag to keep everything", first)
		}
	}
	return ""
}
