"""The released `tercet backup` and today's take turns at one store, before and after an upgrade. Each restores what both have written.

    TERCET_RELEASED_BIN=... python chaos/acceptance release_backup_upgrade

TERCET_RELEASED_BIN is the last release's `tercet`, and TERCET_BIN this build. The clients' receipts judge each restore.
"""

import json
from functools import partial

import pytest
from kit import eventually, finished, terminate
from kit.backups import Backup, cut, endpoint
from kit.checkpoints import JOURNALS, Named, Restore, assert_known, checkpoint, heads_of, starts
from kit.mixed import decide_all
from kit.versions import RELEASED, needs_release


def released(*words):
    return json.loads(finished([RELEASED, *words, "--json"]).stdout)


@pytest.mark.long
@pytest.mark.stage("upgrade")
def trial(dir):
    with Named(dir, "original", groups=2) as original, Named(dir, "restored", groups=2) as new:
        original.start(program=RELEASED)
        node, backup = original["a1"], Backup(original, dir / "store", original["a1"])
        restore, source = Restore(backup, new), ["--from", backup.url, "--key-file", backup.key]
        for journal in JOURNALS:
            eventually(partial(node.client.create_journal, journal))

        def day(name):
            original.book(node, name, JOURNALS)
            cut(node)
            original.book(node, f"late-{name}")

        def take_turns(name):
            day(f"{name}-released")
            released("backup", "run", "--to", backup.url, "--key-file", backup.key, "--once", *endpoint(node))
            assert heads_of(restore.same_as_replay()) == original.heads()
            day(f"{name}-today")
            backup.assert_has_everything()
            released("backup", "verify", *source, "--deep", *endpoint(node))
            plan = released("restore", "plan", *source, "--topology", new["a1"].topology, "--out", restore.file)
            assert heads_of(plan) == original.heads()
            restore.run(new["a1"])

        take_turns("before")
        terminate(*original)
        original.start()
        take_turns("after")
        decide_all(node)
        original.leader().says("level", "raise")
        original.registered()
        day("raised")
        taken = checkpoint(backup)
        day("last")
        entries = backup.assert_has_everything()
        backup("prune", "--keep", 0)
        assert starts(restore.same_as_replay()) == taken
        original.stop()
        for one in new:
            restore.run(one)
        new.serve()
        assert_known(new["a1"], original.receipts)
    return f"{entries} entries of one backup that both programs have written"


setup_module = needs_release
