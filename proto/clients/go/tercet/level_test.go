package tercet

import (
	"context"
	"errors"
	"net"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/golang/protobuf/proto"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"tercet/internal/wire"
	v1 "tercet/v1"
)

// scripted gives its answers to GetTopology, the last one for ever: a topology, the reason of a refusal, or a bare code.
type scripted struct {
	lock    sync.Mutex
	answers []interface{}
	calls   []string
}

func answering(answers ...interface{}) *scripted { return &scripted{answers: answers} }

func (node *scripted) answer(_ interface{}, stream grpc.ServerStream) error {
	node.lock.Lock()
	defer node.lock.Unlock()
	method, _ := grpc.MethodFromServerStream(stream)
	if method = path.Base(method); method != "Check" {
		node.calls = append(node.calls, method)
	}
	if method != "GetTopology" {
		return stream.SendMsg(&emptypb.Empty{})
	}
	answer := node.answers[0]
	if len(node.answers) > 1 {
		node.answers = node.answers[1:]
	}
	switch answer := answer.(type) {
	case codes.Code:
		return status.Error(answer, "bare")
	case string:
		info, _ := proto.Marshal(&wire.ErrorInfo{Reason: answer, Domain: "tercet.v1"})
		details, _ := proto.Marshal(&wire.Status{Details: []*wire.Detail{{TypeUrl: "type.googleapis.com/google.rpc.ErrorInfo", Value: info}}})
		refusal := status.New(codes.Unavailable, "no").Proto()
		proto.UnmarshalMerge(details, refusal)
		return status.ErrorProto(refusal)
	}
	return stream.SendMsg(answer)
}

func (node *scripted) called() string {
	node.lock.Lock()
	defer node.lock.Unlock()
	return strings.Join(node.calls, " ")
}

func dialScripted(t *testing.T, nodes ...*scripted) *Conn {
	var endpoints []string
	for _, node := range nodes {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer(grpc.UnknownServiceHandler(node.answer))
		go server.Serve(listener)
		t.Cleanup(server.Stop)
		endpoints = append(endpoints, listener.Addr().String())
	}
	conn, err := Dial("", endpoints...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return conn
}

func atLevel(level uint32, speaks ...uint32) *wire.TopologyInfo {
	topology := &wire.TopologyInfo{Level: level}
	for _, one := range speaks {
		topology.Nodes = append(topology.Nodes, &wire.NodeInfo{Speaks: one})
	}
	return topology
}

func write(conn *Conn) error {
	_, err := v1.NewLedgerClient(conn).Append(context.Background(), &v1.AppendRequest{Journal: "j"})
	return err
}

func isLevelRefused(err error) bool {
	var refusal *Refused
	return errors.As(err, &refusal) && refusal.Reason == "LEVEL_REFUSED"
}

func TestAnOldClusterGetsNothingUntilItIsRaised(t *testing.T) {
	for _, old := range []*wire.TopologyInfo{atLevel(0, 0), atLevel(1, 1, 0), atLevel(2, 2), atLevel(4, 4), atLevel(4, 5)} {
		node := answering(old, old, atLevel(5, 5))
		conn := dialScripted(t, node)
		_, read := conn.SafeRead("j", Cursor{}).Next(context.Background())
		if written := write(conn); !isLevelRefused(read) || !isLevelRefused(written) || node.called() != "GetTopology GetTopology" {
			t.Error(old, read, written, node.called())
		}
		if err := write(conn); err != nil {
			t.Error(old, err)
		}
	}
}

func TestOnlyAPassedCheckIsRemembered(t *testing.T) {
	for calls, nodes := range map[string][]*scripted{
		"GetTopology Append Append": {
			answering(atLevel(5, 5)), answering(atLevel(6, 6)), answering(codes.Unimplemented), answering("METHOD_UNKNOWN"), answering(atLevel(0))},
		"GetTopology Append GetTopology Append": {answering("PERMISSION_DENIED")},
		"GetTopology GetTopology GetTopology Append Append": {
			answering(atLevel(1, 0, 0), atLevel(1, 5, 0), atLevel(5, 5, 5)), answering("RATE_LIMITED", codes.Unavailable, atLevel(5, 5))},
	} {
		for at, node := range nodes {
			conn := dialScripted(t, node)
			if first, second := write(conn), write(conn); first != nil || second != nil || node.called() != calls {
				t.Error(calls, at, first, second, node.called())
			}
		}
	}
}

func TestANodeThatHasMissedTheRaiseDoesNotDecide(t *testing.T) {
	if err := write(dialScripted(t, answering(atLevel(4, 5)), answering(codes.Unavailable), answering(atLevel(5, 5)))); err != nil {
		t.Fatal(err)
	}
}

func TestALostCheckLeavesNoOutcomeUnknown(t *testing.T) {
	node := answering(codes.Unavailable)
	conn := dialScripted(t, node)
	conn.Deadline = 500 * time.Millisecond
	if err := write(conn); !errors.Is(err, ErrUnreachable) || strings.Contains(node.called(), "Append") {
		t.Error(err, node.called())
	}
	if err := write(dialScripted(t, answering("OUTCOME_UNKNOWN", atLevel(4, 4)))); !isLevelRefused(err) {
		t.Error(err)
	}
}

func TestConcurrentFirstCallsShareOneCheck(t *testing.T) {
	node := answering(atLevel(5, 5))
	conn, ended := dialScripted(t, node), make(chan error)
	for call := 0; call < 8; call++ {
		go func() { ended <- write(conn) }()
	}
	for call := 0; call < 8; call++ {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	if node.called() != "GetTopology"+strings.Repeat(" Append", 8) {
		t.Fatal(node.called())
	}
}
