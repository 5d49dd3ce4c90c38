"""Asks a cluster about a node until the answer is yes, or the time is over. It changes nothing.

    cluster.py spare|spare-but-geo|caught-up|rejoined NODE SECONDS TERCET [CONNECTION FLAG...]
    cluster.py harmless NODE,NODE... SECONDS TERCET [CONNECTION FLAG...]
    cluster.py describe all SECONDS TERCET [CONNECTION FLAG...]

`describe` waits for a leader, and prints what the nodes say as JSON, also if there is none.

Invariant: a question's exit code is 0 only after a yes; what cannot be told counts as no, except for `harmless`.
"""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

# A member that its leader has not heard for so long does not answer.
CONTACT_MS_MAX = 3000
Ask = Callable[..., "subprocess.CompletedProcess[str]"]


def newest_epoch(status: dict[str, Any]) -> list[dict[str, Any]]:
    """The statuses of the nodes in the newest epoch. Those that a takeover has given up may still have a leader of their own."""
    answers = [node["status"] for node in status.get("nodes", []) if node.get("status")]
    newest = max((int(own.get("epoch", 0)) for own in answers), default=0)
    return [own for own in answers if int(own.get("epoch", 0)) == newest and own.get("standing") != "fenced"]


def leaders(status: dict[str, Any]) -> dict[int, Any] | None:
    """Each group's status at its leader, or None unless all have one."""
    groups = [group for own in newest_epoch(status) for group in own.get("groups", [])]
    leading = sorted((group for group in groups if group.get("role") == "leader"), key=lambda group: int(group["term"]))
    found = {group.get("group", 0): group for group in leading}
    return found if found and len(found) == len(status["groups"]) else None


def is_member(status: dict[str, Any], led: dict[int, Any], name: str) -> bool:
    ids = {str(node["id"]) for node in status["nodes"] if node["name"] == name}
    return any(ids & {*group.get("voterIds", []), *(one["nodeId"] for one in group.get("replicas", []))} for group in led.values())


def lag(status: dict[str, Any], led: dict[int, Any], name: str, goals: dict[int, int]) -> str | None:
    """Why a member has not applied what each group had committed at the look before, or None if it has."""
    own = next((node.get("status") for node in status["nodes"] if node["name"] == name), None)
    if not own:
        return "it does not answer"
    groups = {group.get("group", 0): group for group in own.get("groups", [])}
    for number, leader in led.items():
        group = groups.get(number, {})
        seen: dict[str, Any] = next((replica for replica in leader.get("replicas", []) if replica["node"] == name), {})
        if group.get("role") != "leader" and int(seen.get("lastContactMs", CONTACT_MS_MAX + 1)) > CONTACT_MS_MAX:
            return f"the leader of group {number} does not hear it"
        if number not in goals or "copy" in group or int(group.get("appliedIndex", -1)) < goals[number]:
            return f"group {number} is at {group.get('appliedIndex', 0)} of {leader.get('committedIndex', 0)}"
    return None


def answer(done: subprocess.CompletedProcess[str]) -> dict[str, Any]:
    try:
        return dict(json.loads(done.stdout))
    except ValueError:
        return {}


def caught_up(ask: Ask, name: str) -> Iterator[str | None]:
    """A node that is no member has nothing to catch up with."""
    goals: dict[int, int] = {}
    while True:
        done = ask("status", "--json")
        status = answer(done)
        if not (led := leaders(status)):
            yield f"no leader answers {done.stderr}"
            continue
        yield lag(status, led, name, goals) if is_member(status, led, name) else None
        goals = {number: int(group.get("committedIndex", 0)) for number, group in led.items()}


def rejoined(ask: Ask, name: str) -> Iterator[str | None]:
    while True:
        done = ask("status", "--json")
        status = answer(done)
        if not (led := leaders(status)):
            yield f"no leader answers {done.stderr}"
        elif not is_member(status, led, name):
            yield "it is no member"
        else:
            yield None if any(own["node"] == name for own in newest_epoch(status)) else "it does not answer in the present epoch"


def harmless(ask: Ask, names: list[str]) -> Iterator[str | None]:
    """No node that answers calls one of these unfenced. Silence is a yes, or a cluster that is down could never be started."""
    while True:
        unfenced = {name for own in newest_epoch(answer(ask("status", "--json"))) for name in own.get("unfenced", [])}
        found = sorted(unfenced.intersection(names))
        limit = ":".join(f"!{name}" for name in found)
        yield f"NOT FENCED: {', '.join(found)}. Run rejoin.yml for each, or leave them out with --limit '{limit}'." if found else None


def only_geo_needs(health: dict[str, Any], status: dict[str, Any], name: str) -> bool:
    """Whether the node is its site's only voter, and class city does without it and waits for no other."""
    sites = {node["name"]: node["site"] for node in status["nodes"] if node.get("member_role") == "voter"}
    is_alone = name in sites and list(sites.values()).count(sites[name]) == 1
    return is_alone and health["without"]["classes"]["city"]["state"] in ("accepted", "alone")


def spare(ask: Ask, name: str, but_geo: bool) -> Iterator[str | None]:
    """A node that is no member can always be spared."""
    while True:
        done = ask("health", "--without", name, "--output", "json")
        if done.returncode == 0:
            yield None
        health, status = answer(done), answer(ask("status", "--json"))
        led, why = leaders(status), health.get("summary", done.stderr)
        if led and not is_member(status, led, name):
            yield None
        elif led and health.get("without") and only_geo_needs(health, status, name):
            advice = "It is its site's only voter. Allow class geo to degrade, or let its payments wait with -e tercet_pause_geo=true."
            yield None if but_geo else f"{why}\n{advice}"
        else:
            yield why


def describe(ask: Ask, deadline: float) -> dict[str, Any]:
    while not (led := leaders(status := answer(ask("status", "--json")))) and time.monotonic() < deadline:
        time.sleep(0.5)
    present = [own for own in newest_epoch(status) if own.get("clusterId")]
    known = [node["name"] for node in status.get("nodes", [])]
    return {
        "has_leader": bool(led),
        "epoch": max((int(own.get("epoch", 0)) for own in present), default=0),
        "known": known,
        "removed": [node["name"] for node in status.get("nodes", []) if node.get("member_role") == "former"],
        "present": [own["node"] for own in present],
        "waiting": [own["node"] for own in newest_epoch(status) if not own.get("clusterId")],
        "members": [name for name in known if led and is_member(status, led, name)],
    }


def main(question: str, name: str, seconds: str, tercet: str, *connection: str) -> str | None:
    def ask(*arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([tercet, *arguments, *connection, "--timeout=10"], capture_output=True, text=True, check=False)

    deadline = time.monotonic() + float(seconds)
    if question == "describe":
        print(json.dumps(describe(ask, deadline)))
        return None
    if question == "caught-up":
        objections, verdict = caught_up(ask, name), f"{name} has not caught up; see `journalctl -u tercet@{name}` there"
    elif question == "rejoined":
        objections, verdict = rejoined(ask, name), f"{name} has not rejoined; see `journalctl -u tercet@{name}` there"
    elif question == "harmless":
        objections, verdict = harmless(ask, name.split(",")), "nodes that a takeover has given up could acknowledge payments"
    else:
        objections, verdict = spare(ask, name, question == "spare-but-geo"), f"the cluster cannot spare {name}"
    while (objection := next(objections)) is not None:
        if time.monotonic() >= deadline:
            return f"{verdict}:\n{objection}"
        time.sleep(0.5)
    return None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 4 else __doc__)
