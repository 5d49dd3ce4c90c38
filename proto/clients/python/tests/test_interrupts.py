"""Signal handlers and gevent's time-outs, which break into a call wherever it is. Each program runs in a process of its own."""

from __future__ import annotations

import importlib.util
import unittest

from test_process import output_of

#: `at_each_step(handler, work)` repeats the work. The first time the handler breaks in at its first step, then at the second, and so on.
#: The steps are those at which Python runs signal handlers: a function begins, or a built-in one has returned.
STEPS = """
import itertools
from concurrent.futures import ThreadPoolExecutor
others = ThreadPoolExecutor(1)

def at_each_step(handler, work):
    for due in itertools.count():
        steps = itertools.count()
        def profile(frame, event, argument):
            if event in ("call", "c_return") and next(steps) == due:
                handler()
        try:
            sys.setprofile(profile)
            work()
            sys.setprofile(None)
        except KeyboardInterrupt:
            pass
        if next(steps) <= due:
            assert due > 10
            return
        yield

def interrupt():
    raise KeyboardInterrupt
"""
GEVENT = "import gevent.monkey; gevent.monkey.patch_all()"
needs_gevent = unittest.skipUnless(importlib.util.find_spec("gevent"), "gevent is not installed")


class Interrupts(unittest.TestCase):
    def test_an_interrupted_call_holds_up_no_other(self) -> None:
        said = output_of(STEPS + """
for work in (lambda: pay(client, "main"), lambda: next(client.tail("j", tercet.Cursor()))):
    work()
    print({(others.submit(pay, client, "other").result(20), pay(client, "again")) for _ in at_each_step(interrupt, work)})
""")
        self.assertEqual(said, ["{('other', 'again')}"] * 2)

    def test_an_interrupted_reader_goes_on_behind_its_cursor(self) -> None:
        said = output_of(STEPS + """
def read():
    global reader
    reader = client.read("three")
    list(reader)

read()
print({(reader.cursor.seq + len(list(reader)), reader.cursor.seq) for _ in at_each_step(interrupt, read)})
""")
        self.assertEqual(said, ["{(3, 3)}"])

    def test_a_handler_may_close_the_client_or_call_it(self) -> None:
        said = output_of(STEPS + """
ends = set()
def pay_anew():
    ends.add(pay(client, "main").split(":")[0])

for _ in at_each_step(lambda: ends.add(pay(client, "handler")), pay_anew):
    pass
print(sorted(ends))
for _ in at_each_step(lambda: client.close(), pay_anew):
    assert pay(client, "late").startswith("ClientClosed")
    client = tercet.Client(sys.argv[1], connect_timeout=10)
    pay(client, "first")
print(sorted(ends - {"OutcomeUnknown"}))
""")
        self.assertEqual(said, ["['handler', 'main']", "['ClientClosed', 'handler', 'main']"])

    def test_a_signal_ends_a_wait_and_an_interrupted_call_is_not_repeated(self) -> None:
        said = output_of("""
def signal_when_stalled():
    pay(client, "after")
    signal.pthread_kill(threading.get_ident(), signal.SIGINT)

signal.signal(signal.SIGINT, signal.default_int_handler)
threading.Thread(target=signal_when_stalled).start()
try:
    pay(tercet.Client(sys.argv[1], deadline=600, attempt_timeout=3, connect_timeout=3), "stalled")
except KeyboardInterrupt:
    print("interrupted")
for thread in threading.enumerate():
    if thread.name.startswith("tercet"):
        thread.join()
""")
        self.assertEqual(said, ["interrupted"])

    def test_a_handler_ends_a_tail_by_closing_it(self) -> None:
        program = """
for close, end in ((lambda: reader.close(), StopIteration), (client.close, tercet.ClientClosed)):
    reader = client.tail("j", tercet.Cursor())
    next(reader)
    signal.signal(signal.SIGALRM, lambda *_: close())
    signal.setitimer(signal.ITIMER_REAL, 0.05)
    try:
        next(reader)
    except end:
        print("ended")
"""
        for before in ("", GEVENT) if importlib.util.find_spec("gevent") else ("",):
            self.assertEqual(output_of(program, before), ["ended"] * 2)

    @needs_gevent
    def test_a_greenlet_may_be_timed_out_wherever_it_waits(self) -> None:
        said = output_of("""
ends = set()
for switches in range(60):
    reader = client.read("three")
    for work in (lambda: pay(client, "killed"), lambda: list(reader)):
        call = gevent.spawn(work)
        for _ in range(switches):
            gevent.sleep(0 if switches < 30 else 0.0001)
        call.kill()
    ends.add((reader.cursor.seq + len(list(reader)), reader.cursor.seq, pay(client, "other")))
print(ends)
""", GEVENT)
        self.assertEqual(said, ["{(3, 3, 'other')}"])
