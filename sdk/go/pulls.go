package raftlog

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"raftlog.io/sdk/go/raftlogv1"
)

const (
	// Many gateways end a request after 15 seconds.
	pullWait = 10 * time.Second
	// closingPullTimeout is all that a stop waits for the closing pull, as during an outage.
	closingPullTimeout = 2 * time.Second
	// Towards the limit of an answer, the cluster counts at least this much more for each operation.
	operationBytes = 256
	// hostBytesMax leaves room for the random part in the 64 bytes of a worker's name.
	hostBytesMax = 47
)

func newWorkerName() string {
	// The name works without it.
	host, _ := os.Hostname()
	return workerName(host, rand.Uint64())
}

func workerName(host string, random uint64) string {
	printable := strings.Map(func(letter rune) rune {
		if letter <= ' ' || letter > '~' {
			return '_'
		}
		return letter
	}, cmp.Or(host, "worker"))
	return fmt.Sprintf("%.*s-%016x", hostBytesMax, printable, random)
}

// pulls numbers every attempt of a worker's pulls, and says which was last answered. So the cluster releases the leases of answers that
// never arrived, which would otherwise have to expire.
type pulls struct {
	declaration *raftlogv1.DeclareConsumerRequest
	// transfer belongs to the pull in flight.
	transfer transfer

	mu                   sync.Mutex
	number, lastAnswered uint64
	// isClosed is set at the stop. Only the closing pull makes further attempts.
	isClosed bool
}

// A pulled is the answer to a pull, with the number of its attempt and the time at which that was sent.
type pulled struct {
	response *raftlogv1.PullResponse
	number   uint64
	sent     time.Time
}

// next needs p.mu.
func (p *pulls) next() *raftlogv1.PullRequest {
	p.number++
	return &raftlogv1.PullRequest{
		Name:              cmp.Or(p.declaration.GetName(), p.declaration.GetGuardedName()),
		Worker:            p.declaration.GetWorker(),
		Filter:            p.declaration.GetSettings().GetFilter(),
		DelayMilliseconds: p.declaration.GetSettings().DelayMilliseconds,
		Number:            p.number,
		LastAnswered:      p.lastAnswered,
	}
}

// begin returns the request of the next attempt, or nil after the stop.
func (p *pulls) begin() *raftlogv1.PullRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosed {
		return nil
	}
	return p.next()
}

// beginClosing returns the request of the next attempt of the closing pull. It asks for as little as a pull can.
func (p *pulls) beginClosing() *raftlogv1.PullRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	request := p.next()
	request.WaitMilliseconds = new(uint64(0))
	return request
}

// taken notes an answer only when the worker has its leases. Until then, the closing pull releases them.
func (p *pulls) taken(answer pulled) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastAnswered = max(p.lastAnswered, answer.number)
}

// close reports whether an attempt has no answer yet.
func (p *pulls) close() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isClosed = true
	return p.lastAnswered < p.number
}

// pull repeats a pull until the cluster answers or refuses it, or the worker stops.
func (w *worker) pull(ctx context.Context, leases, operations int) (answer pulled, err error) {
	err = w.outlastOutages(ctx, func() error {
		began := time.Now()
		ctx, cancel := context.WithDeadline(ctx, began.Add(pullWait+w.pulls.transfer.slack).Add(w.client.options.timeout))
		defer cancel()
		return w.client.repeatConsumers(ctx, "pull", func(l link) *failure {
			request := w.pulls.begin()
			if request == nil {
				return nil
			}
			sent := time.Now()
			// A repeated pull waits only for the rest of its time. So it ends in time, also if a gateway cuts each long request.
			wait := max(pullWait-sent.Sub(began), 0)
			request.WaitMilliseconds = new(uint64(wait.Milliseconds()))
			request.Leases = uint32(leases)
			request.MaxOperations = uint32(operations)
			request.MaxBytes = uint32(w.pulls.transfer.bytes)
			response := &raftlogv1.PullResponse{}
			f := l.invoke(ctx, raftlogv1.Consumers_Pull_FullMethodName, request, response)
			if f == nil {
				w.pulls.transfer.answered(weightOf(response), time.Since(sent), leaseTimeoutOf(response))
				answer = pulled{response, request.GetNumber(), sent}
			} else if f.reason == "" {
				w.pulls.transfer.unanswered(time.Since(sent), wait)
			}
			return forRunningWorker(f)
		})
	})
	return answer, err
}

// closePulls makes the closing pull. Its number ends the pull that waits, and releases the leases of an answer that is still on its way.
// If it fails, those expire.
func (w *worker) closePulls(ctx context.Context) (pulled, error) {
	ctx, cancel := context.WithTimeout(ctx, closingPullTimeout)
	defer cancel()
	response := &raftlogv1.PullResponse{}
	err := w.client.repeatConsumers(ctx, "pull", func(l link) *failure {
		return l.invoke(ctx, raftlogv1.Consumers_Pull_FullMethodName, w.pulls.beginClosing(), response)
	})
	return pulled{response: response, sent: time.Now()}, err
}

func weightOf(response *raftlogv1.PullResponse) int {
	bytes := proto.Size(response)
	for _, leased := range response.GetLeases() {
		bytes += operationBytes * len(leased.GetOperations())
	}
	return bytes
}

func leaseTimeoutOf(response *raftlogv1.PullResponse) time.Duration {
	return time.Duration(response.GetLeaseTimeoutMilliseconds()) * time.Millisecond
}
