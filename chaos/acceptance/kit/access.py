"""Writes access tables."""

import json


def grant(who, *roles, **more):
    """One grant of an access table. `more` has further fields, such as `journals`."""
    fields = {"who": who, "roles": roles, **more}
    return "\n[[grants]]\n" + "".join(f"{name} = {json.dumps(value)}\n" for name, value in fields.items())
