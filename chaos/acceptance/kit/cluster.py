"""Real nodes on loopback: five, or six with a second remote node."""

import contextlib
import os
import signal
import subprocess
from pathlib import Path

from kit.client import Client, Refused
from kit.line import Line, set_cut
from kit.node import Node
from kit.pki import Pki
from kit.waiting import wait_for

# Name, id, zone: 2-2-1, and 2-2-2.
NODES = [("a1", 1, "a"), ("a2", 2, "a"), ("b1", 3, "b"), ("b2", 4, "b"), ("c1", 5, "c")]
SIX_NODES = [*NODES, ("c2", 6, "c")]
CITY = ["a1", "a2", "b1", "b2"]
# The `lines` between the city and the remote site, in both directions.
REMOTE_LINES = [(name, "c1") for name in CITY] + [("c1", name) for name in CITY]
SIX_REMOTE_LINES = [pair for name in CITY for remote in ("c1", "c2") for pair in ((name, remote), (remote, name))]
# Round trips that make short election time-outs.
NEAR_RTT_MS = {"a-b": 1.0, "a-c": 10.0, "b-c": 10.0}
SITES = {"a": "east", "b": "east", "c": "west"}
# Round trips that make long election time-outs, so that a busy machine keeps its leaders. TERCET_TRIAL_PATIENT=1 gives them to every cluster.
LONG_RTT_MS = {"a-b": 1.0, "a-c": 150.0, "b-c": 150.0}
# The end of an access table under which one operator may do everything alone.
ALONE = "\n[approvals]\n" + "".join(f"{what} = 0\n" for what in ("takeover", "members", "policy", "access", "drills"))
ALWAYS_TLS = bool(os.environ.get("TERCET_TRIAL_TLS"))


class Cluster:
    """`nodes` on loopback; `tail` is TOML after the topology, `storage` more of its table `[storage]`, `groups` the number of Raft groups.

    `timing` is more of the table `[timing]`. With `tls`, or TERCET_TRIAL_TLS=1, everybody speaks TLS. `lines` names pairs like ("a1", "c1"):
    what a1 dials of c1's peer address goes through `cluster.line["a1", "c1"]`.
    """

    def __init__(self, dir, groups=1, tail="", storage="", lines=(), rtt_ms=None, start=True, tls=ALWAYS_TLS, name="outside", timing="", nodes=NODES):
        self.name, self.timing = name, timing
        self.dir, self.groups, self.tail, self.storage = Path(dir), groups, tail, storage
        self.rtt_ms = rtt_ms or {"a-b": 1.0, "a-c": 30.0, "b-c": 30.0}
        if os.environ.get("TERCET_TRIAL_PATIENT"):
            self.rtt_ms = LONG_RTT_MS
        self.nodes = {one[0]: Node(self, *one) for one in nodes}
        self.line = {(a, b): Line(self.nodes[b].peer) for a, b in lines}
        self.dir.mkdir(parents=True, exist_ok=True)
        for node in self.nodes.values():
            node.topology.write_text(self.toml(node.name))
        self.extra = []
        self.pki = Client.credentials = None
        if tls:
            self.secure()
        if start:
            try:
                self.start()
            except BaseException:
                self.stop()
                raise

    def __getitem__(self, name):
        return self.nodes[name]

    def __iter__(self):
        return iter(self.nodes.values())

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()

    @property
    def endpoints(self):
        return ",".join(node.endpoint for node in self)

    def secure(self):
        """Gives the cluster an authority of its own. Clients speak to this cluster from here on."""
        self.pki = Pki(self.dir / "certs", next(iter(self)).topology, self.name)
        Client.credentials = Pki.credentials(self.pki.dir / "svc-trial")
        # For the verbs that a trial runs itself. A node is given its own.
        os.environ["TERCET_CERTS"] = str(self.pki.dir / "svc-trial")

    def toml(self, seen_by, groups=None, sites=None, rtt_ms=None):
        """The topology as one node's file has it."""
        sites = sites or SITES
        rtt = ", ".join(f'"{pair}" = {ms}' for pair, ms in (rtt_ms or self.rtt_ms).items())
        out = [f'[cluster]\nname = "{self.name}"\ngroups = {groups or self.groups}', f"[timing]\nrtt_ms = {{ {rtt} }}\n{self.timing}".strip()]
        disk = 'disk = "portable"' if os.environ.get("TERCET_DISK") == "portable" else ""
        # Small segments, because a node writes two whole ones at its start.
        out.append(f"[storage]\nsegment_mib = 16\n{disk}\n{self.storage}")
        out += [f'[[sites]]\nname = "{site}"' for site in dict.fromkeys(sites.values())]
        for rank, (zone, site) in enumerate(sites.items(), 1):
            out.append(f'[[zones]]\nname = "{zone}"\nsite = "{site}"\nleader_preference = {rank}')
        for node in self.nodes.values():
            line = self.line.get((seen_by, node.name))
            peer = line.port if line else node.peer
            out.append(
                f'[[nodes]]\nid = {node.id}\nname = "{node.name}"\nzone = "{node.zone}"\npeer = "127.0.0.1:{peer}"\n'
                f'client = "127.0.0.1:{node.client_port}"\nmetrics = "127.0.0.1:{node.metrics}"\nrole = "voter"'
            )
        return "\n\n".join([*out, self.tail]) + "\n"

    def start(self, **how):
        is_new = not any(node.process for node in self)
        for node in self:
            node.start(**how)
        self.whole()
        if is_new:
            self.registered()

    def start_all(self, *arguments, **how):
        """Starts every node, and waits for nothing."""
        for node in self:
            node.start(*arguments, **how)
        return self

    def spawn(self, command, log=None, **how):
        """Starts another program, which ends with the cluster. With `log`, all its output goes into that file."""
        with log.open("wb") if log else contextlib.nullcontext() as out:
            self.extra.append(subprocess.Popen(command, **{"stdout": out, "stderr": out, **how}))
        return self.extra[-1]

    def running(self):
        return [node for node in self if node.is_running()]

    def _each(self, action, nodes):
        for node in nodes:
            action(self[node] if isinstance(node, str) else node)

    def kill(self, *nodes):
        """Like the next three, it takes nodes or their names."""
        self._each(Node.kill, nodes)

    def revive(self, *nodes):
        self._each(Node.start, nodes)

    def pause(self, *nodes):
        self._each(Node.pause, nodes)

    def resume(self, *nodes):
        self._each(Node.resume, nodes)

    def cut_lines(self, is_cut):
        set_cut(self.line.values(), is_cut)

    def shape_lines(self, **settings):
        """Sets attributes of every `Line`, such as `rate` and `delay`."""
        for line in self.line.values():
            vars(line).update(settings)

    def wait_for_first_access_table(self):
        """`access apply` returns up to a second before the nodes use the table. This wait does not notice a table that replaces another."""
        wait_for("the nodes use an access table", lambda: all("access_changed" in node.said() for node in self if node.is_running()))

    def registered(self):
        """Waits until every node knows that all have registered, and that the cluster is at the level that they speak."""

        def is_known():
            known = [node.levels() for node in self]
            return all(other.speaks == one.level for one in known for other in one.nodes)

        wait_for("all nodes have registered at the cluster's level", is_known)

    def whole(self, names=None):
        """Waits until these nodes (all) run and say nothing to worry about, and one leads each group from its preferred place."""
        for node in self:
            if names is None or node.name in names:
                wait_for(
                    f"{node.name} takes part (exit code {node.process.poll()}): {node.said()[-400:]}",
                    lambda node=node: (s := node.status()) and not s.warnings and all(g.leader_id for g in s.groups),
                )
        return self

    def twin(self, node, dir):
        """Another process under a node's name, with ports of its own, on this data directory. Not started."""
        twin = Node(self, node.name, node.id, node.zone)
        twin.dir, twin.log, twin.topology = dir, self.dir / "twin.log", self.dir / "twin.toml"
        text = self.toml(node.name)
        for old, new in [(node.peer, twin.peer), (node.client_port, twin.client_port), (node.metrics, twin.metrics)]:
            text = text.replace(f'127.0.0.1:{old}"', f'127.0.0.1:{new}"')
        twin.topology.write_text(text)
        return twin

    def leader(self, group=0):
        """Waits for the leader of a group; of several nodes that believe it, the one of the highest term."""

        def find():
            seen = [(g.term, n) for n in self if n.is_running() and (g := n.group(group)) and g.role == "leader"]
            return max(seen, key=lambda found: found[0])[1] if seen else None

        return wait_for("a leader", find)

    def followers(self, group=0):
        leader = self.leader(group)
        return [node for node in self if node is not leader and node.is_running()]

    def transfer(self, to, group=0):
        """Moves leadership to a node, asked of the leader."""

        def ask():
            leader = self.leader(group)
            if leader.name == to:
                return True
            request = leader.client.type("TransferLeaderRequest")(group=group, to=to)
            with contextlib.suppress(Refused):
                leader.client.call("TransferLeader", request, service="Admin")
            return None

        wait_for(f"{to} leads", ask)

    def stop(self):
        for process in [node.process for node in self if node.process] + self.extra:
            if process.poll() is None:
                with contextlib.suppress(ProcessLookupError):
                    process.send_signal(signal.SIGCONT)
                    process.kill()
                process.wait()
        for line in self.line.values():
            line.close()
        for node in self:
            if node._client:
                node._client.close()
