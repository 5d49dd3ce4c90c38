package tercet

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tercet/internal/wire"
	v1 "tercet/v1"
)

func refuse(t *testing.T, reason string) error {
	said, err := status.New(codes.FailedPrecondition, "no").WithDetails(&wire.ErrorInfo{Reason: reason, Domain: "tercet.v1"})
	if err != nil {
		t.Error(err)
	}
	encoded := said.Proto()
	encoded.Details[0].TypeUrl = "type.googleapis.com/google.rpc.ErrorInfo"
	return status.ErrorProto(encoded)
}

func TestAFailedConditionSettlesNoLostAttempt(t *testing.T) {
	reasons := make(chan string, 3)
	reasons <- "CONDITION_FAILED"
	reasons <- "OUTCOME_UNKNOWN"
	reasons <- "CONDITION_FAILED"
	close(reasons)
	ledger := v1.NewLedgerClient(serve(t, func(string, grpc.ServerStream) error { return refuse(t, <-reasons) }))
	conditions := []*v1.Condition{{Kind: &v1.Condition_KeyUnused{KeyUnused: "other"}}}
	request := Conditional("j", conditions, Payment("k", "2026-01-05", "A", "B", 1, "CNY"))
	if request.OnRefusal != v1.AppendRequest_REFUSE_ALL_CONDITIONAL || Conditional("j", nil).OnRefusal != v1.AppendRequest_REFUSE_ALL {
		t.Fatal(request)
	}
	var refusal *Refused
	if _, err := ledger.Append(context.Background(), request); !errors.As(err, &refusal) || refusal.Reason != "CONDITION_FAILED" {
		t.Fatal(err)
	}
	if _, err := ledger.Append(context.Background(), request); !errors.Is(err, ErrOutcomeUnknown) || len(reasons) != 0 {
		t.Fatal(err)
	}
}

func TestUnsettledSessionsGoOnBehindAnEmptyPage(t *testing.T) {
	only := func(number uint32) []*v1.UnsettledSession {
		return []*v1.UnsettledSession{{Session: &v1.Session{Number: number}}}
	}
	pages := map[string]*v1.ListSessionsResponse{"": {Sessions: only(1), NextPageToken: "a"}, "a": {NextPageToken: "b"}, "b": {Sessions: only(9)}}
	sessions, err := serve(t, func(_ string, stream grpc.ServerStream) error {
		request := &v1.ListSessionsRequest{}
		stream.RecvMsg(request)
		return stream.SendMsg(pages[request.PageToken])
	}).UnsettledSessions(context.Background(), "j")
	if err != nil || len(sessions) != 2 || sessions[0].Session.Number != 1 || sessions[1].Session.Number != 9 {
		t.Fatal(sessions, err)
	}
}

func TestAPlanIsARead(t *testing.T) {
	conn := serve(t, func(string, grpc.ServerStream) error { return status.Error(codes.Unavailable, "reset") })
	conn.Deadline = 500 * time.Millisecond
	if _, err := v1.NewLedgerClient(conn).PlanSettlement(context.Background(), &v1.PlanSettlementRequest{}); !errors.Is(err, ErrUnreachable) {
		t.Fatal(err)
	}
}
