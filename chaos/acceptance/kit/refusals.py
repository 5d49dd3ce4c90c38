"""Makes calls that a node may or must refuse."""

from contextlib import closing
from functools import partial

import grpc

from kit.client import Client, Refused


def expect_refusal(call, *reasons):
    """Returns the refusal of a call that must end with one, and with one of these reasons if any are given."""
    try:
        answer = call()
    except (Refused, grpc.RpcError) as error:
        refused = error if isinstance(error, Refused) else Refused(error)
        assert not reasons or refused.reason in reasons, refused
        return refused
    raise AssertionError(f"it was answered, and not refused {' or '.join(reasons)}: {answer}")


def refusal_of(call):
    """The refusal of a call, or None if it is answered."""
    try:
        call()
    except Refused as refused:
        return refused
    return None


def reason_of(call):
    refused = refusal_of(call)
    return refused and refused.reason


def unless_refused(call, only=(), never=()):
    """The answer to a call, or None if it is refused. The reason must be in `only` if that is given, and must not be in `never`."""
    try:
        return call()
    except Refused as refused:
        assert (not only or refused.reason in only) and refused.reason not in never, refused
        return None


def first_answer(nodes, call):
    """The result of `call(client)` at the first of these nodes that does not refuse it, or None."""
    answers = (unless_refused(partial(call, node.client)) for node in nodes)
    return next((answer for answer in answers if answer is not None), None)


def is_denied(node, credentials):
    """Whether the node's access table keeps a new client with these credentials from reading its status."""
    with closing(Client(node.client_port, credentials=credentials)) as client:
        return reason_of(client.status) == "PERMISSION_DENIED"
