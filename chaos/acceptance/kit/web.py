"""Asks a web server, through no proxy."""

from contextlib import closing
from http.client import HTTPConnection


def fetch(address, path, method="GET", headers=None, timeout=30):
    """The response, and its text."""
    with closing(HTTPConnection(address, timeout=timeout)) as connection:
        connection.request(method, path, headers=headers or {})
        answer = connection.getresponse()
        return answer, answer.read().decode()
