// Package tercet is an example of a client in Go. It follows proto/ERRORS.md, and is meant to be copied.
package tercet

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"tercet/internal/wire"
)

// A call fails with a *Refused, or with an error that wraps one of these.
var (
	// ErrUnreachable: no node has taken the request, or none has answered a read.
	ErrUnreachable = errors.New("no node has answered")
	// ErrOutcomeUnknown: the request may have been carried out. Send it again unchanged, and do not pay in another way.
	ErrOutcomeUnknown = errors.New("the outcome is unknown")
)

// Refused says that the call has had no effect, and will have none.
type Refused struct {
	Reason, Field, Message string
	Metadata               map[string]string
}

func (refusal *Refused) Error() string { return refusal.Reason + ": " + refusal.Message }

// settlesEarlierAttempts is false for a duplicate reference: that may belong to a hold, which frees it if it is voided.
// So it is for an unfunded wallet, which depends on the journal's state.
func (refusal *Refused) settlesEarlierAttempts() bool {
	_, isDuplicate := refusal.Metadata["duplicate_of"]
	return rules[refusal.Reason] == ruleSettling && !isDuplicate && refusal.Metadata["cause"] != "wallet-unfunded"
}

// Conn is a connection to a cluster that repeats calls. Give it to v1.NewLedgerClient. Goroutines may share it.
// A cluster below level 5 is refused as LEVEL_REFUSED, before any request is sent to it.
type Conn struct {
	// Deadline limits a call, and AttemptTimeout one attempt.
	Deadline, AttemptTimeout time.Duration

	nodes []*grpc.ClientConn
	// Nil without TLS.
	tls *tls.Config
	// Whether the cluster has passed the check of its level, and the turn to make that check.
	hasLevel atomic.Bool
	checking chan struct{}

	lock sync.Mutex
	// The node that is asked next, and when it has last answered.
	current    int
	answeredAt time.Time
	// The highest one in any answer.
	epoch uint64
}

// Dial opens a connection to these nodes. certs is a directory that `tercet certs client` has written, or "" for no TLS.
func Dial(certs string, endpoints ...string) (*Conn, error) {
	if len(endpoints) == 0 {
		return nil, errors.New("no endpoint is given")
	}
	config, err := tlsOf(certs)
	if err != nil {
		return nil, err
	}
	security := grpc.WithInsecure()
	if config != nil {
		security = grpc.WithTransportCredentials(credentials.NewTLS(config))
	}
	redial := backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: time.Second}
	conn := &Conn{Deadline: 30 * time.Second, AttemptTimeout: 6 * time.Second, tls: config, checking: make(chan struct{}, 1)}
	for _, endpoint := range endpoints {
		node, err := grpc.Dial(endpoint, security, grpc.WithNoProxy(), grpc.WithDisableRetry(), grpc.WithDisableServiceConfig(),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: redial, MinConnectTimeout: 5 * time.Second}),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(16<<20)))
		if err != nil {
			conn.Close()
			return nil, err
		}
		conn.nodes = append(conn.nodes, node)
	}
	return conn, nil
}

// Close closes the connections.
func (conn *Conn) Close() {
	for _, node := range conn.nodes {
		node.Close()
	}
}

// Invoke makes a unary call, with as many attempts as it takes.
func (conn *Conn) Invoke(ctx context.Context, method string, request, response interface{}, options ...grpc.CallOption) error {
	// A large request gets the time that it needs at 32 kB a second, as it does at the node.
	patience := conn.AttemptTimeout + time.Duration(proto.Size(request.(proto.Message)))*time.Second/32_000
	name := method[strings.LastIndex(method, "/")+1:]
	writes := !strings.HasPrefix(name, "Get") && !strings.HasPrefix(name, "List") && name != "PlanSettlement"
	attempts := 0
	return conn.repeat(ctx, writes, func(ctx context.Context, node *grpc.ClientConn) error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		// The refusals inside this answer do not pass through repeat. With the count, the node gives only those that settle earlier attempts.
		if attempts++; name == "AppendMany" {
			ctx = metadata.AppendToOutgoingContext(ctx, "x-envoy-attempt-count", strconv.Itoa(attempts))
		}
		var header, trailer metadata.MD
		err := node.Invoke(conn.withEpoch(ctx), method, request, response, append([]grpc.CallOption{grpc.Header(&header), grpc.Trailer(&trailer)}, options...)...)
		if err == nil && !belongs(request, response) {
			err = errForeign
		}
		return conn.inNewestEpoch(err, metadata.Join(header, trailer))
	})
}

// NewStream refuses: a stream has to be begun again after a break, which Reader, Statement and Find do.
func (conn *Conn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errors.New("use Read, Tail, Statement or Find of the Conn")
}

// repeat makes attempts until the call ends. Once an attempt of a write is lost, only an answer or a settling refusal is definite.
func (conn *Conn) repeat(ctx context.Context, writes bool, attempt func(context.Context, *grpc.ClientConn) error) error {
	ctx, cancel := context.WithTimeout(ctx, conn.Deadline)
	defer cancel()
	deadline, _ := ctx.Deadline()
	var lost bool
	var lastRefusal *Refused
	// Why TLS fails.
	var cause string
	for step := 5 * time.Millisecond; ; {
		at, err := conn.choose(ctx)
		isReached := err == nil
		if isReached {
			err = conn.requireLevel(ctx, at)
		}
		isSent := err == nil
		if isSent {
			if err = attempt(ctx, conn.nodes[at]); err == nil {
				conn.onAnswer(at)
				return nil
			}
		}
		refusal := refusalIn(err)
		switch {
		case !isReached:
			if cause == "" && status.Code(err) == codes.Unavailable {
				cause = tlsCause(ctx, conn.nodes[at].Target(), conn.tls)
			}
		case !isSent && refusal == nil:
			// The node has not stated its level.
		case refusal == nil && !mayPass(status.Code(err)):
			return fmt.Errorf("%w: %v", ErrOutcomeUnknown, err)
		case refusal == nil || rules[refusal.Reason] == ruleUnknown:
			lost = lost || writes
		case rules[refusal.Reason] == ruleRepeat:
			lastRefusal = refusal
		case lost && !refusal.settlesEarlierAttempts():
			return fmt.Errorf("%w: an attempt was lost, and another one refused: %v", ErrOutcomeUnknown, refusal)
		default:
			return refusal
		}
		// Another node would only begin to build the same day file.
		if refusal == nil || refusal.Reason != "DAY_NOT_READY" {
			conn.leave(at)
		}
		// An attempt of less than 100 ms would only turn a definite outcome into an unknown one.
		if ctx.Err() == nil && time.Until(deadline) > step+100*time.Millisecond {
			time.Sleep(step/2 + time.Duration(rand.Int63n(int64(step/2))))
			if step < 160*time.Millisecond {
				step *= 2
			}
		} else if lost {
			return fmt.Errorf("%w: %v", ErrOutcomeUnknown, err)
		} else if lastRefusal != nil {
			return lastRefusal
		} else if cause != "" {
			return fmt.Errorf("%w: %s", ErrUnreachable, cause)
		} else {
			return fmt.Errorf("%w: %v", ErrUnreachable, err)
		}
	}
}

// choose returns the node to ask. One that has not just answered is probed first, because gRPC's errors do not tell whether a request
// has left. With an error, nothing may be sent.
func (conn *Conn) choose(ctx context.Context) (int, error) {
	conn.lock.Lock()
	at, isFresh := conn.current, time.Since(conn.answeredAt) < time.Second
	conn.lock.Unlock()
	if isFresh {
		return at, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return at, conn.nodes[at].Invoke(ctx, "/grpc.health.v1.Health/Check", &emptypb.Empty{}, &emptypb.Empty{})
}

func (conn *Conn) onAnswer(at int) {
	conn.lock.Lock()
	defer conn.lock.Unlock()
	if conn.current == at {
		conn.answeredAt = time.Now()
	}
}

func (conn *Conn) leave(at int) {
	conn.lock.Lock()
	defer conn.lock.Unlock()
	if conn.current == at {
		conn.current, conn.answeredAt = (at+1)%len(conn.nodes), time.Time{}
	}
}

func (conn *Conn) withEpoch(ctx context.Context) context.Context {
	conn.lock.Lock()
	defer conn.lock.Unlock()
	return metadata.AppendToOutgoingContext(ctx, "tercet-epoch", strconv.FormatUint(conn.epoch, 10))
}

// inNewestEpoch returns the result of an attempt, unless it comes from a city that a takeover has given up.
func (conn *Conn) inNewestEpoch(result error, answered metadata.MD) error {
	conn.lock.Lock()
	defer conn.lock.Unlock()
	for _, text := range answered.Get("tercet-epoch") {
		epoch, _ := strconv.ParseUint(text, 10, 64)
		if epoch > conn.epoch {
			conn.epoch = epoch
		}
		// "Not now" is true in any epoch.
		if refusal := refusalIn(result); epoch < conn.epoch && (refusal == nil || rules[refusal.Reason] != ruleRepeat) {
			return status.Errorf(codes.Unavailable, "the node is in epoch %d, which is over", epoch)
		}
	}
	return result
}

// refusalIn returns nil unless the status has a reason that this version knows. A code alone proves nothing.
func refusalIn(err error) *Refused {
	if own, isOwn := err.(*Refused); isOwn {
		return own
	}
	said := status.Convert(err)
	for _, detail := range said.Proto().GetDetails() {
		info := &wire.ErrorInfo{}
		if strings.HasSuffix(detail.TypeUrl, "/google.rpc.ErrorInfo") && proto.Unmarshal(detail.Value, info) == nil &&
			info.Domain == "tercet.v1" && rules[info.Reason] != "" {
			return &Refused{Reason: info.Reason, Field: info.Metadata["field"], Message: said.Message(), Metadata: info.Metadata}
		}
	}
	return nil
}

// mayPass says whether another attempt may fare better than one that has got this code without a reason.
func mayPass(code codes.Code) bool {
	switch code {
	case codes.Canceled, codes.Unknown, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Aborted, codes.Internal, codes.Unavailable:
		return true
	}
	return false
}
