"""Several operators under an access table that demands approvals."""

from kit import run_tercet

TABLE = """
grants = [
    { who = "human/li.wei", roles = ["operator"] },
    { who = "human/wang.fang", roles = ["operator"] },
    { who = "human/wang.fang-tablet", roles = ["operator"], person = "human/wang.fang" },
    { who = "human/zhao.min", roles = ["operator"] },
    { who = "human/sun", roles = ["security-admin"] },
    { who = "human/qian", roles = ["security-admin"] },
    { who = "human/auditor", roles = ["auditor"] },
    { who = "svc/trial", roles = ["clearing-operator"], journals = ["*"] },
    { who = "svc/robot", roles = ["operator"] },
]
"""
PEOPLE = ["li.wei", "wang.fang", "wang.fang-tablet", "zhao.min", "sun", "qian", "auditor"]
REASON = "the disk has died, ticket 4711"


class People:
    """What each of them does with the `tercet` command. `printed` is the output of the last `asks` or `signs`."""

    def __init__(self, cluster, dir):
        self.cluster, self.dir, self.files, self.printed = cluster, dir, 0, ""
        for name in PEOPLE:
            cluster.pki.client(f"human/{name}")

    def may(self, node, who, *command):
        return self.cluster[node].command(*command, certs=f"human-{who}")

    def succeeds(self, node, who, *command):
        return self.cluster[node].says(*command, certs=f"human-{who}")

    def asks(self, node, who, *command):
        """The file with what would be done; nothing is."""
        self.files += 1
        file = self.dir / f"asked-{self.files}"
        self.printed = self.succeeds(node, who, *command, "--ask", str(file), "--reason", REASON)
        assert "nothing was done" in self.printed
        return file

    def signs(self, file, who, *how):
        done = run_tercet("approval", "sign", file, "--certs", self.cluster.pki.dir / f"human-{who}", *how, timeout=30)
        assert "ticket 4711" in done.stderr, done.stderr
        self.printed = done.stderr + done.stdout
        return done.stdout.strip()

    def does(self, node, who, file, signatures, *command):
        with_signatures = [part for signature in signatures for part in ("--sig", signature)]
        return self.may(node, who, *command, "--approved", str(file), *with_signatures)


def refused(outcome, why):
    done, said = outcome
    assert not done and "APPROVAL_NEEDED" in said and why in said, (why, said)
