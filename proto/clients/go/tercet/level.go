package tercet

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"tercet/internal/wire"
)

// An older node would drop the fields that it does not know, such as a hold's time-out or a reader's class, without a word.
const lowestLevel = 5

// requireLevel refuses a cluster that is too old for this client. With an error, nothing may be sent. Only a passed check is remembered.
func (conn *Conn) requireLevel(ctx context.Context, at int) error {
	if conn.hasLevel.Load() {
		return nil
	}
	// Concurrent first calls wait for one check, unless that is slow.
	select {
	case conn.checking <- struct{}{}:
		defer func() { <-conn.checking }()
	case <-time.After(conn.AttemptTimeout / 2):
	case <-ctx.Done():
		return ctx.Err()
	}
	if conn.hasLevel.Load() {
		return nil
	}
	topology, err := topologyOf(ctx, conn.nodes[at], conn.AttemptTimeout)
	switch refusal := refusalIn(err); {
	case err == nil:
		if low := judgeLevel(conn.nodes[at].Target(), topology); low != nil && !conn.anotherHasLevel(ctx, at) {
			return low
		}
	case refusal == nil && !mayPass(status.Code(err)) || refusal != nil && refusal.Reason == "METHOD_UNKNOWN":
		// A proxy or a mock without the service Admin has no level to offer.
	case refusal == nil || rules[refusal.Reason] == ruleUnknown:
		return fmt.Errorf("the node has not stated its level: %v", err)
	case rules[refusal.Reason] == ruleRepeat:
		return refusal
	default:
		// A caller that may not ask may call nothing, and its request gets its own refusal.
		return nil
	}
	conn.hasLevel.Store(true)
	return nil
}

// anotherHasLevel asks the other nodes, because this one may not have heard of a raise yet.
func (conn *Conn) anotherHasLevel(ctx context.Context, at int) bool {
	for other, node := range conn.nodes {
		if other == at {
			continue
		}
		if topology, err := topologyOf(ctx, node, time.Second); err == nil && topology.Level >= lowestLevel {
			return true
		}
	}
	return false
}

func topologyOf(ctx context.Context, node *grpc.ClientConn, limit time.Duration) (*wire.TopologyInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	topology := &wire.TopologyInfo{}
	return topology, node.Invoke(ctx, "/tercet.v1.Admin/GetTopology", &emptypb.Empty{}, topology)
}

// judgeLevel returns the refusal that follows from a node's answer, or nil. An empty answer comes from no node, and states no level.
func judgeLevel(endpoint string, topology *wire.TopologyInfo) *Refused {
	if topology.Level >= lowestLevel || topology.Level == 0 && len(topology.Nodes) == 0 {
		return nil
	}
	// A node of 0.5.0 states level 1 while it joins, and until its new cluster has raised itself.
	isNew := topology.Level == 1
	for _, node := range topology.Nodes {
		isNew = isNew && (node.Speaks == 0 || node.Speaks >= lowestLevel)
	}
	reason, advice := "LEVEL_REFUSED", "upgrade all nodes, and raise the cluster's level"
	if isNew {
		reason, advice = "RECOVERING", "it is still joining, or its cluster has not been raised yet"
	}
	return &Refused{
		Reason:   reason,
		Message:  fmt.Sprintf("this client needs a cluster at level %d or higher, and %s is at level %d: %s", lowestLevel, endpoint, topology.Level, advice),
		Metadata: map[string]string{"level": fmt.Sprint(topology.Level), "needed_level": fmt.Sprint(lowestLevel)},
	}
}
