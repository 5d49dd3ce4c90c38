"""What the trials share. It sees five real nodes from outside: processes, sockets, and a gRPC client that is not ours.

Each module has one job. The names that most trials need can be imported from the package itself.

Invariants: nothing of Tercet's own code is used but the `tercet` binary (TERCET_BIN, default target/release/tercet); every
address is on loopback and this trial's own; everything that was started is ended by its own pid, whatever happens; nothing sleeps to
synchronise, everything waits for a condition with a deadline.
"""

import os

# Nodes are started while channels are open: gRPC's handlers around fork would end some of the children.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

from kit.client import Client, Refused, eventually
from kit.cluster import ALONE, CITY, LONG_RTT_MS, NEAR_RTT_MS, NODES, REMOTE_LINES, SITES, Cluster
from kit.commands import finished, json_lines, run_tercet, tercet_says
from kit.line import Line
from kit.load import Load
from kit.node import Node, stop, terminate
from kit.pki import Pki
from kit.ports import free_port
from kit.protocol import DAY, GEO, LOCAL, NEXT_DAY
from kit.refusals import expect_refusal, reason_of, unless_refused
from kit.running import cases, named_stories, only_story, run
from kit.steady_disk import on_a_steady_disk
from kit.surroundings import ROOT, TERCET
from kit.waiting import PATIENCE, wait_for, wait_for_each
