"""What the trials share. It sees five real nodes from outside: processes, sockets, and a gRPC client that is not ours.

Each module has one job. The names that most trials need can be imported from the package itself.

Invariants: nothing of Tercet's own code is used but the `tercet` binary (TERCET_BIN, default target/release/tercet); every
address is on loopback and this trial's own; everything that was started is ended by its own pid, whatever happens; nothing sleeps to
synchronise, everything waits for a condition with a deadline.
"""

import os

# Nodes are started while channels are open: gRPC's handlers around fork would end some of the children.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
# A trial of real clusters gives its nodes the value 0.
os.environ.setdefault("TERCET_TRIAL", "1")

from kit.access import grant
from kit.client import Client, Refused, eventually
from kit.cluster import ALONE, CITY, LONG_RTT_MS, NEAR_RTT_MS, NODES, REMOTE_LINES, SITES, SIX_NODES, SIX_REMOTE_LINES, Cluster
from kit.commands import create_by_command, finished, json_lines, run_tercet, succeeded, tercet_says
from kit.damage import flip_bit
from kit.entries import ACCOUNTS, SETUP_SEQS, declaration, is_setup, postings
from kit.folders import files_of, sizes_and_times
from kit.line import Line, set_cut
from kit.load import Load
from kit.metrics import metrics_page
from kit.node import Node, stop, terminate
from kit.pki import Pki
from kit.ports import free_port
from kit.protocol import DAY, EXIT_DIRECTORY, EXIT_IN_PART, EXIT_INPUT, EXIT_REFUSED, EXIT_STOPPED, EXIT_UNKNOWN, GEO, LOCAL, NEXT_DAY
from kit.refusals import expect_refusal, first_answer, is_denied, reason_of, refusal_of, unless_refused
from kit.running import cases, named_stories, only_story, run
from kit.steady_disk import on_a_steady_disk
from kit.surroundings import ACCEPTANCE, INSIDE, ROOT, TERCET, enter_namespace, has_data, skip, skip_part
from kit.threads import Workers, in_threads, start_threads
from kit.waiting import PATIENCE, wait_for, wait_for_each
