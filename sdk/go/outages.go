package raftlog

import (
	"context"
	"errors"
	"time"
)

// forRunningWorker makes the denial of a proxy temporary. A gateway denies every request while its authorizer is down.
func forRunningWorker(f *failure) *failure {
	if f != nil && f.isDeniedByProxy {
		f.class = temporary
		f.reason = ""
	}
	return f
}

// outlastOutages repeats a call until the cluster answers or refuses it.
func (w *worker) outlastOutages(ctx context.Context, call func() error) error {
	for {
		err := call()
		if err == nil || w.client.ended(ctx) != nil || w.isFinal(err) {
			return err
		}
		if log := w.logger(&w.outages); log != nil {
			log.Warn("the worker tries again", "consumer", w.name, "error", err)
		}
		select {
		case <-time.After(delayMax):
		case <-ctx.Done():
		}
	}
}

func (w *worker) isFinal(err error) bool {
	failed, ok := errors.AsType[*Error](err)
	if !ok || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	isDeclared := w.pulls != nil
	switch failed.Reason {
	case ReasonNoSuchConsumer, ReasonConsumerDiffers, ReasonForbidden, ReasonUnauthenticated, ReasonInvalidRequest,
		ReasonTooManyConsumers, ReasonFeatureUnavailable:
		return true
	case ReasonOutOfRange:
		// The start is gone. After the declaration, the operations may appear again, or the consumer may be reset.
		return !isDeclared
	}
	// No address is that of a node. At the start, the address or the CA is wrong. Later it may be a proxy during an outage.
	return failed.Reason == "" && !isDeclared
}
