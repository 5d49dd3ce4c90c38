"""The gateway's part of the wallets' recipe needs only the roles reader and writer, and those cannot make money.

It needs the wheel on PYTHONPATH.
"""

import contextlib
import io
import re

import pytest
from kit import ALONE, ROOT, Cluster, grant


def blocks(language):
    return re.findall(rf"^```{language}\n(.*?)^```$", (ROOT / "proto/clients/RECIPES.md").read_text(encoding="utf-8"), re.DOTALL | re.MULTILINE)


@pytest.mark.long
@pytest.mark.stage("python-client")
def trial(dir):
    import tercet

    set_up, *_, operators_part, gateways_part = blocks("python")
    with Cluster(dir, tls=True) as cluster:
        table, pki = dir / "access.toml", cluster.pki
        grants = grant("svc/trial", "clearing-operator", "monitor", journals=["*"])
        table.write_text(grant("human/security", "security-admin") + grants + grant("svc/gateway", "reader", "writer", journals=["*"]) + ALONE)
        pki.client("human/security")
        cluster.leader().says("access", "apply", str(table), certs="human-security")

        def connect(who):
            return tercet.Client(cluster.endpoints, certs=pki.dir / who)

        pki.client("svc/gateway")
        names, printed = {"operator": connect("svc-trial")}, io.StringIO()
        with names["operator"]:
            exec(re.sub(r"tercet\.Client\(.*\)", "operator", set_up) + operators_part, names)  # noqa: S102
        names["client"] = connect("svc-gateway")
        with contextlib.redirect_stdout(printed):
            exec(gateways_part, names)  # noqa: S102
        assert printed.getvalue() == blocks("text")[-1]

        journal, date = names["journal"], names["date"]
        with connect("svc-gateway") as gateway:
            for payer in ("ICBK-pool", "ICBK-fees"):
                with pytest.raises(tercet.Refused) as refused:
                    gateway.append(journal, tercet.payment(f"from-{payer}", date, payer, "wallet-li", 1, "CNY"))
                assert refused.value.reason == "PERMISSION_DENIED", payer
