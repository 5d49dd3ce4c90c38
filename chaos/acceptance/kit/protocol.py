"""Numbers of the protocol and of the command line, written down here so that a change of one fails the trials."""

# Class and consistency.
GEO, LOCAL = 2, 1
# Kinds of entries.
PAYMENT, ADJUSTMENT, REVERSAL, CUTOFF, HOLD, POST, VOID, ACCOUNT, SESSION, AMENDMENT = 1, 2, 4, 5, 6, 7, 8, 9, 10, 15
DEBIT, CREDIT = 1, 2
# Relations of a link.
REVERSES, RETURNS, POSTS, VOIDS = 1, 2, 3, 4
# Settings of a request, a journal and an account.
RECORD, DECLARED, ROLL, SESSIONS, POSITION = 1, 2, 2, 2, 1
CITY_CLASS, LABELS, INTERNAL, CUSTOMER = 1, 1, 4, 5
NO_FLOOR = -(2**63)
EXIT_INPUT, EXIT_REFUSED, EXIT_UNKNOWN, EXIT_IN_PART, EXIT_STOPPED, EXIT_DIRECTORY = 2, 3, 4, 6, 70, 78
# The business date with which the trials' journals begin, and the one after it.
DAY, NEXT_DAY = "2026-01-05", "2026-01-06"
