"""A recovery that a released `tercet` has begun is finished by today's, and the released `salvage` closes a history as a statement.

TERCET_RELEASED_BIN is a released `tercet` that has `recovery`, and TERCET_BIN this build.
"""

from contextlib import ExitStack
from functools import partial

import pytest
from kit import TERCET, cases, only_story, terminate
from kit.recovery import Clerk, append, payment
from kit.versions import RELEASED, needs_release


def before_raise(clerk):
    """The release loses ten payments, takes over and fails back. Then the nodes are upgraded."""
    clerk.program = RELEASED
    for node in clerk.cluster:
        node.start = partial(node.start, program=RELEASED)
    clerk.begin()
    clerk.backup("run", "--once")
    clerk.cut_off_remote()
    for number in range(10):
        append(clerk.cluster["a1"], "plain", payment(f"lost-{number}", 1))
    clerk.lose_the_city()
    terminate(*clerk.cluster)
    clerk.program = TERCET
    for node in clerk.cluster:
        del node.start
    clerk.cluster.serve()


def after_raise(clerk):
    before_raise(clerk)
    clerk.cluster.leader().insist("level", "raise")


def released_salvage(clerk):
    after_raise(clerk)
    clerk.program = RELEASED
    clerk.salvage("--book", code=0)
    assert clerk.follow()["finished"]
    clerk.program = TERCET


STORIES = {story.__name__: story for story in (before_raise, after_raise, released_salvage)}


@pytest.mark.long
@pytest.mark.stage("upgrade")
@cases(*STORIES, flag="--only")
def trial(dir):
    with ExitStack() as stack:
        clerk = Clerk(dir, stack)
        only_story(STORIES)(clerk)
        (history,) = clerk.follow()["histories"]
        assert (history["state"], history["proven"], clerk.paid("plain")) == ("salvaged", False, {"plain": 10}), history
        assert clerk.ask("recovery", "status").stdout.startswith("FINISHED as stated")


setup_module = needs_release
